use super::node::Node;
use super::shadow::Shadow;
use crate::format::tree::Tree;

/// The entries over an index, and what they hide of it.
#[derive(Clone, Copy)]
pub(crate) struct Over<'a> {
    pub(crate) root: &'a Node,
    /// The hidden ranks, and the epoch of the entries.
    pub(crate) shadow: (&'a Shadow, u64),
}

impl Over<'_> {
    /// Returns whether a string of the index below was changed or deleted.
    #[inline]
    pub(crate) fn hides(&self, tree: Tree<'_>, rank: u32) -> bool {
        let is_changed = || self.root.get(&tree.strings.get(rank)).is_some();
        let (shadow, epoch) = self.shadow;
        shadow.hides(rank, epoch, is_changed)
    }
}
