//! Benchmarks that compare voussoir with similar crates.
//!
//! * [`area`]: the cases, with one module for each area
//! * [`bars`]: the goals
//! * [`completion`]: test strings and competing crates, for the `trie` cases and the `complete`
//!   program
//! * [`harness`]: measures cases and reports the results
//! * [`hit_ratio`]: replays recorded requests against caches
//! * [`inputs`]: keys and the order in which they are requested
//! * [`svg`]: draws charts
//!
//! The `scoreboard` program prints a table. The criterion benches run the same timed cases.
#![forbid(unsafe_code)]

extern crate alloc;

pub mod area;
pub mod bars;
pub mod completion;
pub mod harness;
pub mod hit_ratio;
pub mod inputs;
pub mod ring_load;
pub mod svg;
