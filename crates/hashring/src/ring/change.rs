use voussoir_core::ConfigError;

use super::Ring;
use crate::node::Node;

/// Methods that return a changed ring. They take O(points). To change the weight of a node, remove it and add
/// it again.
impl Ring {
    /// Returns a ring with one more node. Keys move only to the new node.
    ///
    /// # Errors
    ///
    /// Returns an error if another node has the same id or label, if a text is too long, or if the ring
    /// needs more than 2^24 points.
    pub fn add(&self, node: impl Into<Node>) -> Result<Self, ConfigError> {
        let nodes = self.nodes().iter().cloned().chain([node.into()]).collect();
        Self::new(nodes, self.layout, self.vnodes)
    }

    /// Returns a ring without the node with this id. Only the keys of this node move.
    ///
    /// # Errors
    ///
    /// Returns an error if no node has this id.
    pub fn remove(&self, id: &str) -> Result<Self, ConfigError> {
        let unknown = || ConfigError::new("id", format!("`{id}`"), "the id of a node in the ring");
        let mut nodes = self.nodes().to_vec();
        nodes.remove(self.nodes.index_of(id).ok_or_else(unknown)?);
        Self::new(nodes, self.layout, self.vnodes)
    }
}
