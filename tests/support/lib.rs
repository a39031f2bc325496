//! Helpers that the tests of several library crates share. This crate is not published.

mod logs;
mod sizes;

use std::io::{Write, stderr};
use std::thread;

pub use logs::capture_logs;
pub use sizes::{cases, is_long_run, is_plain_run, sample, size};

/// Prints that the running test was skipped, and why.
pub fn report_skipped_test(reason: &str) {
    let line = format!("SKIPPED {}: {reason}\n", thread::current().name().unwrap_or("a test"));
    // Write to stderr directly, because `cargo test` hides the output of `eprintln!` if a test
    // passes.
    _ = stderr().write_all(line.as_bytes());
}

/// Returns the seed for random tests: `VOUSSOIR_SEED`, or else 1.
///
/// # Panics
///
/// Panics if the variable is not a number.
pub fn seed() -> u64 {
    std::env::var("VOUSSOIR_SEED").map_or(1, |seed| seed.parse().expect("a number as seed"))
}
