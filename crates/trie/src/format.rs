//! The binary format of an index, which queries read in place. Each section's writer and reader
//! must agree on every byte, so both are here.
//!
//! `header` locates the sections: the `tree`, the `strings` in their `stored` form, and the `terms`
//! for searches by word. `write` builds the tree, `bytes` packs integers, and `alphabet` detects a
//! change of the Unicode data.

pub(crate) mod alphabet;
pub(crate) mod bytes;
pub(crate) mod header;
pub(crate) mod stored;
pub(crate) mod strings;
pub(crate) mod terms;
pub(crate) mod tree;
pub(crate) mod write;
