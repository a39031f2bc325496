use alloc::format;
use alloc::sync::Arc;

use voussoir_core::ConfigError;

use crate::builder::PlacementBuilder;
use crate::candidates::Order;
use crate::hash::{HashFunction, jump_bucket};
use crate::node_table::NodeTable;
use crate::placement::placement_methods;

/// Jump consistent hashing, for numbered shards.
///
/// It needs no table and distributes keys very evenly, but you can add and remove nodes only at the end
/// of the list. Adding a node moves keys only to the new node. All nodes have the same weight. A lookup
/// takes O(log nodes).
///
/// The algorithm is from Lamping and Veach, "A fast, minimal memory, consistent hash algorithm" (2014).
///
/// ```
/// # mod voussoir { pub mod hashring { pub use voussoir_hashring::*; } }
/// use voussoir::hashring::Jump;
///
/// let three = Jump::builder().nodes(["shard-0", "shard-1", "shard-2"]).build()?;
/// let four = Jump::builder().nodes(three.nodes().to_vec()).node("shard-3").build()?;
/// let (before, after) = (three.get(b"user:42"), four.get(b"user:42"));
/// assert!(before == after || after.is_some_and(|node| node.id() == "shard-3"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Jump {
    nodes: Arc<NodeTable>,
    hash: HashFunction,
}

impl Jump {
    /// Creates a builder. The order of the nodes matters: it numbers the shards.
    pub fn builder() -> PlacementBuilder<Self> {
        PlacementBuilder::new()
    }

    /// Returns the bucket of `hash`, a number below `buckets`, or `None` without buckets.
    ///
    /// Other implementations of the paper return the same bucket.
    #[inline]
    pub fn bucket(hash: u64, buckets: u32) -> Option<u32> {
        jump_bucket(hash, buckets)
    }

    #[inline]
    fn owner(&self, hash: u64) -> Option<u32> {
        jump_bucket(hash, self.nodes.len() as u32)
    }

    #[inline]
    fn order(&self, hash: u64) -> Order<'_> {
        Order::Jumps { hash, buckets: self.nodes.len() as u32 }
    }
}

placement_methods!(Jump);

impl PlacementBuilder<Jump> {
    /// Builds the placement.
    ///
    /// # Errors
    ///
    /// Returns an error if a weight is not 1, if two nodes have the same id or label, if a text is too
    /// long, or if the hash function has only 32 bits.
    pub fn build(self) -> Result<Jump, ConfigError> {
        let hash = self.hash_64_bit()?;
        if let Some(node) = self.nodes.iter().find(|node| node.weight() != 1) {
            let given = format!("{} for node `{}`", node.weight(), node.id());
            return Err(ConfigError::new("weight", given, "1, because `Jump` has no weights"));
        }
        Ok(Jump { nodes: Arc::new(NodeTable::in_order(self.nodes)?), hash })
    }
}
