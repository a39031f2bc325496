use voussoir_core::ConfigError;

use super::Ring;
use crate::node::Node;

/// These methods build a new ring, which takes time proportional to the number of points. To change
/// a node's weight, remove the node and add it again.
impl Ring {
    /// Returns a new ring with `node` added. Keys move only to the new node.
    ///
    /// The `Ketama` [layout](crate::RingLayout) is an exception: it can also move keys between the
    /// existing nodes, especially if their weights differ. [`diff`](Self::diff) lists every range
    /// that moves.
    ///
    /// # Errors
    ///
    /// Returns an error if another node has the same id or label, if the id or label is empty, if
    /// the id, label, or zone is longer than 1,024 bytes, or if the ring would need more than 2^24
    /// points.
    #[doc(alias = "add", alias = "insert")]
    #[must_use = "this returns a new ring, and leaves the original unchanged"]
    pub fn with_node(&self, node: impl Into<Node>) -> Result<Self, ConfigError> {
        let nodes = self.nodes().iter().cloned().chain([node.into()]).collect();
        Self::new(nodes, self.layout, self.vnodes)
    }

    /// Returns a new ring with the node `id` removed. Only that node's keys move.
    ///
    /// As with [`with_node`](Self::with_node), the `Ketama` layout is an exception, and can also
    /// move keys between the remaining nodes.
    ///
    /// # Errors
    ///
    /// Returns an error if no node has this id.
    #[doc(alias = "remove")]
    #[must_use = "this returns a new ring, and leaves the original unchanged"]
    pub fn without_node(&self, id: &str) -> Result<Self, ConfigError> {
        let unknown = || ConfigError::new("id", format!("`{id}`"), "the id of a node in the ring");
        let mut nodes = self.nodes().to_vec();
        nodes.remove(self.nodes.index_of(id).ok_or_else(unknown)?);
        Self::new(nodes, self.layout, self.vnodes)
    }
}
