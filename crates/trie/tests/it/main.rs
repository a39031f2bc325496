//! The integration tests of `voussoir-trie`, in one binary: each module checks one claim.

mod auto_traits;
mod brute;
mod claims;
mod damage;
mod equal_weights;
mod memory;
mod oracle;
mod order;
mod overlay;
mod scripts;
mod stress;
mod swap;
