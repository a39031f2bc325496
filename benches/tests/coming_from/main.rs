//! Checks the table rows in `docs/COMING_FROM.md` by running both the other crate's code and ours.
//!
//! These tests are here because this package already depends on the other crates.

mod caches;
mod calls;
mod limits;
