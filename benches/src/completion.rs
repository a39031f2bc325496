//! The test strings and the competing libraries for the `trie` benchmarks and the `complete`
//! program.

pub mod data;
pub mod latency;
pub mod peers;
