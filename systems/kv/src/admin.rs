//! The admin commands, which talk to a running node from outside the cluster.

mod backup;
mod remove;
mod restore;

use common::Error;

use crate::cluster::{Cluster, ClusterId};
use crate::db::NO_CLUSTER;
use crate::error::UNEXPECTED;
use crate::message::{Request, Response, Status, Task};
use crate::peers::{Greeting, Peers, greet};
use crate::topology::{Members, NodeId, REPLICAS, Topology};

/// A connection to one node, and through it to the rest of its cluster.
pub(crate) struct Admin {
    cluster: Cluster,
    /// The message with which the node introduced itself when the admin command connected.
    greeting: Greeting,
    peers: Peers,
}

impl Admin {
    /// Connects to a node. If `expected` is set, fails unless the node belongs to that cluster.
    pub(crate) async fn connect(address: &str, expected: Option<ClusterId>) -> Result<Self, Error> {
        let greeting = greet(address).await;
        let greeting =
            greeting.map_err(|error| format!("{address} cannot be reached ({error})"))?;
        let cluster = greeting.cluster.clone().ok_or(NO_CLUSTER)?;

        let checked = greeting.check(expected.unwrap_or(cluster.id), &greeting.node);
        checked.map_err(|mismatch| format!("{address} {mismatch}"))?;

        let peers = Peers::default();
        peers.set_cluster(cluster.id);
        Ok(Self { cluster, greeting, peers })
    }

    fn node(&self) -> &NodeId {
        &self.greeting.node
    }

    /// Asks `node` for its current list of members.
    async fn members(&self, node: &NodeId) -> Result<Members, Error> {
        match call(&self.peers, node, Request::Members(Members::default())).await? {
            Response::Members(members) => Ok(members),
            _ => Err(UNEXPECTED.into()),
        }
    }
}

pub(crate) async fn status(peers: &Peers, node: &NodeId) -> Result<Status, Error> {
    match call(peers, node, Request::Replica(None, Task::Status)).await? {
        Response::Status(status) => Ok(*status),
        _ => Err(UNEXPECTED.into()),
    }
}

/// Sends a request. On failure, the error contains only the reason, without the prefix (such as
/// `UNAVAILABLE`) that Redis clients would see.
pub(crate) async fn call(peers: &Peers, to: &NodeId, request: Request) -> Result<Response, Error> {
    peers.call(to, request).await.map_err(|failure| failure.reason().into())
}

/// Prints what the cluster can lose if it gives up the data of these nodes.
fn print_loss(topology: &Topology, nodes: &[NodeId]) {
    let [one, two, three] = [1, 2, 3].map(|replicas| topology.percentage_on(nodes, replicas));

    println!("Without the data of {}:", nodes.join(", "));
    if one > 0.0 {
        println!(
            "* {one:.1}% of the keys keep two replicas. They can only lose writes at CONSISTENCY \
             ONE."
        );
    }
    if two > 0.0 {
        println!(
            "* {two:.1}% of the keys keep one replica. They lose the acknowledged writes and \
             deletions that it has missed."
        );
    }
    if three > 0.0 {
        println!("* {three:.1}% of the keys had all {REPLICAS} replicas there, and are lost.");
    }
}
