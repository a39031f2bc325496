//! The integration tests of `voussoir-hashring`, in one binary.

mod auto_traits;
mod balance;
mod common;
mod definitions;
mod golden;
mod invalid;
mod movement;
mod oracle;
mod placements;
mod plan;
#[cfg(feature = "serde")]
mod serde;
