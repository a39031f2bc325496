//! The members of the cluster, their ring, and the replicas of each key.

use common::Error;
use serde::{Deserialize, Serialize};
use voussoir::hashring::{Ring, RingLayout};
use voussoir::quorum::{Member, MemberState, ReplicaPlan, ReplicaPlanError, View};

/// A node is named by the host and port at which it listens for other nodes.
pub(crate) type NodeId = String;

/// The number of points of each node on the ring. Fewer than the default, so that people can see the ring.
const VNODES: u32 = 64;

/// The number of replicas of each key.
pub(crate) const REPLICAS: u8 = 3;

/// The facts that two nodes must agree on before they work together.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Members {
    pub(crate) view: View<NodeId>,
    /// The secret of the hash trees. Each node of a new cluster draws one, and the highest wins.
    pub(crate) secret: u128,
}

impl Members {
    /// Takes over what is later in `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.view.merge(&other.view);
        self.secret = self.secret.max(other.secret);
    }

    /// Moves a node to a later state. A node that joins begins a new incarnation.
    pub(crate) fn with(mut self, node: &str, state: MemberState) -> Self {
        let known = self.view.members().iter().find(|member| member.node == node);
        let incarnation = known.map_or(1, |member| member.incarnation);
        self.view.set(node.into(), incarnation + u64::from(state == MemberState::Joining), state);
        self
    }

    /// Iterates over the members that have not left.
    pub(crate) fn present(&self) -> impl Iterator<Item = &Member<NodeId>> {
        self.view.members().iter().filter(|member| member.state != MemberState::Gone)
    }

    /// Returns the state of a node. An unknown node counts as gone.
    pub(crate) fn state(&self, node: &NodeId) -> MemberState {
        self.view.state(node).unwrap_or(MemberState::Gone)
    }

    /// Returns whether enough full members remain without this node.
    pub(crate) fn can_spare(&self, node: &str) -> bool {
        let others = self.present().filter(|member| member.node != node);
        others.filter(|member| member.state == MemberState::Up).count() >= REPLICAS.into()
    }
}

/// One version of the members and their ring. It never changes, so that an operation sees only one.
#[derive(Debug)]
pub(crate) struct Topology {
    pub(crate) members: Members,
    /// All members that have not left, including the joining ones.
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) ring: Ring,
    /// Equal in two nodes if `members` is equal.
    pub(crate) version: u64,
}

impl Topology {
    /// Creates the ring of the members.
    pub(crate) fn new(members: Members) -> Result<Self, Error> {
        let nodes: Vec<_> = members.present().map(|member| member.node.clone()).collect();
        let ring = Ring::builder().nodes(nodes.clone()).vnodes(VNODES).build()?;
        let version = members.view.version() ^ members.secret as u64;
        Ok(Self { members, nodes, ring, version })
    }

    /// Returns the nodes that store a key.
    pub(crate) fn plan(&self, key: &[u8]) -> Result<ReplicaPlan<NodeId>, ReplicaPlanError> {
        let nodes = self.ring.candidates_hashed(position(key));
        let preference: Vec<_> = nodes.map(|node| node.id().to_owned()).collect();
        ReplicaPlan::new(&self.members.view, &preference, REPLICAS, 0)
    }

    /// Returns the replicas and joining replicas of a key.
    pub(crate) fn owners(&self, key: &[u8]) -> Vec<NodeId> {
        self.plan(key).map(|plan| plan.nodes().to_vec()).unwrap_or_default()
    }

    /// Returns all nodes except one.
    pub(crate) fn others(&self, node: &str) -> Vec<NodeId> {
        self.nodes.iter().filter(|other| *other != node).cloned().collect()
    }
}

/// Returns the position of a key on the ring.
pub(crate) fn position(key: &[u8]) -> u64 {
    RingLayout::Absolute.hash(key)
}
