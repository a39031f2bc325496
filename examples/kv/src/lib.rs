//! A key-value store without a leader, in the family of Dynamo, Riak, and Cassandra.
//!
//! A write goes through these modules, from the client to the disk:
//!
//! | module | task |
//! |---|---|
//! | `clients` | connections of Redis clients |
//! | `commands` | what each command does |
//! | `coordinator` | reads and writes on a quorum of replicas |
//! | `cluster` | members, the ring, and who stores a key |
//! | `peers`, `message` | connections and messages between nodes |
//! | `node` | how a node answers the others |
//! | `store`, `item` | the disk, and what is on it |
//!
//! In the background, `gossip` detects failures and `repair` keeps the replicas equal. `launcher`
//! starts five nodes and shows them on a page.

#![forbid(unsafe_code)]

mod clients;
mod cluster;
mod commands;
mod coordinator;
mod gossip;
mod item;
mod launcher;
mod message;
mod node;
mod options;
mod peers;
mod repair;
mod store;

pub use options::Kv;
pub use service::{Error, Running};

/// Starts one node if the options name it, and otherwise a cluster of processes.
///
/// # Errors
///
/// Returns an error if an address or the data folder is not available.
pub async fn start(options: Kv) -> Result<Running, Error> {
    match options.node {
        Some(node) => node::start(node, options).await,
        None => launcher::start(options).await,
    }
}
