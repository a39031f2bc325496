//! For each other node, a Merkle tree of the keys that this node and the other node both store. If
//! two nodes' trees are equal, so are their records for those keys.

use std::collections::HashMap;
use std::sync::Arc;

use voussoir::quorum::{ConfigError, MerkleTree};

use crate::topology::{NodeId, Topology, position};

/// The depth of each Merkle tree. This node keeps one tree for each other node, and a depth of 3
/// gives each tree 4,096 leaves. One more level would take 16 times the memory.
const DEPTH: u8 = 3;

/// This node's Merkle trees, one for each other node. They are only valid for `topology`, because
/// the topology determines which keys two nodes share.
pub(super) struct Trees {
    topology: Arc<Topology>,
    me: NodeId,
    pub(super) by_node: HashMap<NodeId, MerkleTree>,
}

impl Trees {
    pub(super) fn new(
        topology: Arc<Topology>,
        secret: u128,
        me: NodeId,
    ) -> Result<Self, ConfigError> {
        let empty = MerkleTree::new(DEPTH, secret.to_le_bytes())?;
        let by_node = topology.others(&me).into_iter().map(|node| (node, empty.clone())).collect();
        Ok(Self { topology, me, by_node })
    }

    /// Replaces the `old` version of a key with the `new` one in the trees that cover the key. The
    /// trees hold sums of hashes, so the order of the calls does not matter.
    pub(super) fn update(&mut self, key: &[u8], old: Option<&[u8]>, new: Option<&[u8]>) {
        let owners = self.topology.owners(key);
        if !owners.contains(&self.me) {
            return;
        }

        for (_, tree) in self.by_node.iter_mut().filter(|(node, _)| owners.contains(node)) {
            let hash = |version: Option<&[u8]>| version.map(|version| tree.hash(key, version));
            tree.update(position(key), hash(old), hash(new));
        }
    }
}
