use voussoir_core::ConfigError;

use super::Ring;
use crate::node::Node;

/// Methods that return a changed ring. They take O(points). To change the weight of a node, remove
/// it and add it again.
impl Ring {
    /// Returns a new ring with one more node. Keys move only to that node.
    ///
    /// The [layout](crate::RingLayout) `Ketama` is an exception: it can also move keys between the
    /// other nodes, especially if their weights differ. [`diff`](Self::diff) lists every range that
    /// moves.
    ///
    /// # Errors
    ///
    /// Returns an error if another node has the same id or label, if the id, label, or zone is too
    /// long, or if the ring needs more than 2^24 points.
    #[doc(alias = "add", alias = "insert")]
    #[must_use = "this returns a new ring, and leaves the original unchanged"]
    pub fn with_node(&self, node: impl Into<Node>) -> Result<Self, ConfigError> {
        let nodes = self.nodes().iter().cloned().chain([node.into()]).collect();
        Self::new(nodes, self.layout, self.vnodes)
    }

    /// Returns a new ring without the node with this id. Only the keys of that node move.
    ///
    /// The layout `Ketama` is an exception, as for [`with_node`](Self::with_node).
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
