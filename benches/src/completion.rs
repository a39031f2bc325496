//! Strings and peers for the area `trie` and the program `complete`.

pub mod data;
pub mod latency;
pub mod peers;
