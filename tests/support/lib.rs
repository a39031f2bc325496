//! What the tests of several library crates share. This crate is not published.

use std::io::{Write, stderr};
use std::thread;

/// Prints the name of the running test, and why it checks nothing.
pub fn report_skipped_test(reason: &str) {
    let line = format!("SKIPPED {}: {reason}\n", thread::current().name().unwrap_or("a test"));
    // `cargo test` hides the output of `eprintln!` if a test passes.
    _ = stderr().write_all(line.as_bytes());
}
