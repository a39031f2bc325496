//! The strings that a suggester has changed since its index was built, in a B-tree of `node`s.

pub(crate) mod best;
pub(crate) mod entries;
pub(crate) mod entry;
pub(crate) mod fuzzy;
mod inner;
pub(crate) mod leaf;
pub(crate) mod node;
pub(crate) mod shadow;
pub(crate) mod view;
