//! Runs both sides of the rows in `docs/COMING_FROM.md`.
//!
//! These tests are here because only this package depends on the other crates.

mod caches;
mod calls;
mod limits;
