//! The identity of a cluster. Addresses get reused, so an address alone does not prove that a node
//! belongs to the cluster.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::topology::NodeId;

/// The facts about a cluster that are fixed when it is founded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cluster {
    pub(crate) id: ClusterId,
    /// The key of the Merkle trees' hash function. It is secret so that clients cannot create
    /// collisions.
    pub(crate) secret: u128,
    /// The nodes that were listed in `--members`, sorted.
    pub(crate) founders: Vec<NodeId>,
}

impl Cluster {
    /// Creates a cluster with a random id. If the id were derived from the addresses, a later
    /// cluster at the same addresses would get the same id.
    pub(crate) fn new(founders: Vec<NodeId>) -> Self {
        Self { id: ClusterId(rand::random()), secret: rand::random(), founders }
    }
}

/// The id of a cluster: 16 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterId(u64);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for ClusterId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let id = u64::from_str_radix(text, 16).ok().filter(|_| text.len() == 16);
        id.map(Self).ok_or("expected 16 hexadecimal digits, as in the status of a node")
    }
}
