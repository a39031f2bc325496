//! The integration tests of `voussoir-hashring`, in one binary.

mod auto_traits;
mod balance;
mod common;
mod definitions;
#[cfg(feature = "ketama")]
mod golden;
#[cfg(feature = "ketama")]
mod invalid;
mod movement;
mod must_use;
mod oracle;
mod placements;
mod plan;
#[cfg(feature = "serde")]
mod serde;
