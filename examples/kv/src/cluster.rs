//! The cluster as one node knows it: the members, the nodes that are down, and the replicas of each key.

use std::net::SocketAddr;
use std::sync::Arc;

use parking_lot::RwLock;
use voussoir::hashring::{Ring, RingLayout};
use voussoir::quorum::{Member, MemberState, ReplicaPlan, ReplicaPlanError, ReplicaSet, View};

use crate::Error;

/// A node is named by the address at which it listens for other nodes.
pub(crate) type NodeId = SocketAddr;

/// The number of points of each node on the ring. Fewer than the default, so that people can see the ring.
const VNODES: u32 = 64;

/// The number of replicas of each key.
pub(crate) const REPLICAS: u8 = 3;

/// One version of the members and their ring. It never changes, so that an operation sees only one.
#[derive(Debug)]
pub(crate) struct Topology {
    /// The members.
    pub(crate) view: View<NodeId>,
    /// All members that have not left, including the joining ones.
    pub(crate) ring: Ring,
    /// Equal in two nodes if they have the same view.
    pub(crate) version: u64,
}

impl Topology {
    /// Creates the topology of a view.
    ///
    /// # Errors
    ///
    /// Returns an error if there are too many members.
    pub(crate) fn new(view: View<NodeId>) -> Result<Self, Error> {
        let present = view.members().iter().filter(|member| member.state != MemberState::Gone);
        let ring = Ring::builder().nodes(present.map(|member| member.node.to_string()));
        let ring = ring.vnodes(VNODES).build()?;
        let version = view.version();
        Ok(Self { view, ring, version })
    }

    /// Returns the nodes that store the keys at this position of the ring.
    ///
    /// # Errors
    ///
    /// Returns an error if there are fewer members than replicas.
    pub(crate) fn plan(&self, position: u64) -> Result<ReplicaPlan<NodeId>, ReplicaPlanError> {
        let nodes = self.ring.candidates_hashed(position);
        let preference: Vec<NodeId> = nodes.filter_map(|node| node.id().parse().ok()).collect();
        ReplicaPlan::new(&self.view, &preference, REPLICAS, 0)
    }

    /// Returns the replicas and joining replicas of the keys at this position.
    pub(crate) fn owners(&self, position: u64) -> Vec<NodeId> {
        self.plan(position).map(|plan| plan.nodes().to_vec()).unwrap_or_default()
    }
}

/// The changing part: the current topology and the nodes that do not answer.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// This node.
    pub(crate) me: NodeId,
    topology: RwLock<Arc<Topology>>,
    pub(crate) down: RwLock<Vec<NodeId>>,
    /// Nodes that pretend to have no connection to the others, to try out partitions.
    partition: RwLock<Vec<NodeId>>,
}

/// Returns the position of a key on the ring.
pub(crate) fn position(key: &[u8]) -> u64 {
    RingLayout::Absolute.hash(key)
}

impl Cluster {
    /// Creates the cluster that `me` knows.
    ///
    /// # Errors
    ///
    /// Returns an error if there are too many members.
    pub(crate) fn new(me: NodeId, view: View<NodeId>) -> Result<Self, Error> {
        let topology = RwLock::new(Arc::new(Topology::new(view)?));
        Ok(Self { me, topology, down: RwLock::default(), partition: RwLock::default() })
    }

    /// Returns the current topology.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.read())
    }

    /// Takes over what is later in the view of another node. Returns the new topology if it changed.
    pub(crate) fn merge(&self, view: &View<NodeId>) -> Option<Arc<Topology>> {
        let mut topology = self.topology.write();
        let mut merged = topology.view.clone();
        if !merged.merge(view) {
            return None;
        }
        // Fails only if there are more than 200,000 members.
        *topology = Arc::new(Topology::new(merged).ok()?);
        Some(Arc::clone(&topology))
    }

    /// Returns this node's entry in the view.
    pub(crate) fn myself(&self) -> Option<Member<NodeId>> {
        let topology = self.topology();
        topology.view.members().iter().find(|member| member.node == self.me).cloned()
    }

    /// Returns the other members that have not left.
    pub(crate) fn others(&self) -> Vec<NodeId> {
        let topology = self.topology();
        let present = topology
            .view
            .members()
            .iter()
            .filter(|member| member.node != self.me && member.state != MemberState::Gone);
        present.map(|member| member.node).collect()
    }

    /// Returns whether enough members remain if this node leaves.
    pub(crate) fn can_spare_me(&self) -> bool {
        let topology = self.topology();
        let stays = |node| topology.view.state(node) < Some(MemberState::Leaving);
        self.others().iter().filter(|node| stays(node)).count() >= REPLICAS.into()
    }

    /// Returns whether a node seems to be up.
    pub(crate) fn is_up(&self, node: &NodeId) -> bool {
        !self.down.read().contains(node)
    }

    /// Returns which nodes of the plan seem to be up.
    pub(crate) fn up(&self, plan: &ReplicaPlan<NodeId>) -> ReplicaSet {
        plan.up(|node| self.is_up(node))
    }

    /// Records which nodes are down.
    pub(crate) fn set_down(&self, nodes: &[NodeId]) {
        if *self.down.read() != nodes {
            tracing::info!(?nodes, "these nodes are down");
            *self.down.write() = nodes.to_vec();
        }
    }

    /// Cuts the connections between these nodes and the others, and restores the rest.
    pub(crate) fn cut_off(&self, nodes: Vec<NodeId>) {
        *self.partition.write() = nodes;
    }

    /// Returns whether messages can reach a node.
    pub(crate) fn reaches(&self, node: &NodeId) -> bool {
        let partition = self.partition.read();
        partition.contains(node) == partition.contains(&self.me)
    }
}
