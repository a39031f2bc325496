//! A key-value store without a leader, in the family of Dynamo, Riak, and Cassandra.
//!
//! A command goes through these modules, from the client to the disk:
//!
//! | module | task |
//! |---|---|
//! | `clients`, `session` | connections of Redis clients, and their settings |
//! | `commands` | what each command does |
//! | `read`, `write` | operations on a quorum of replicas |
//! | `topology` | members, the ring, and the replicas of a key |
//! | `peers`, `message` | connections and messages between nodes |
//! | `replica` | how a replica answers |
//! | `store`, `item` | the disk, and what is on it |
//!
//! `server` starts a `node` and these tasks:
//!
//! | module | task |
//! |---|---|
//! | `heartbeat`, `links`, `time` | find out which nodes answer, and whether the clock is right |
//! | `repair` | keep the replicas equal |
//! | `membership` | recover, join, and leave |
//! | `sweep` | remove records that the node no longer needs |
//!
//! For operators, there are `metrics` and `admin`. `launcher` starts five nodes and shows them on a page.

#![forbid(unsafe_code)]

mod admin;
mod clients;
mod commands;
mod heartbeat;
mod item;
mod launcher;
mod links;
mod membership;
mod message;
mod metrics;
mod node;
mod options;
mod peers;
mod read;
mod repair;
mod replica;
mod server;
mod session;
mod store;
mod sweep;
mod time;
mod topology;
mod write;

pub use common::{Error, Running};
pub use options::Kv;

/// Starts one node if the options name it, and otherwise a cluster of processes. With `--backup` or
/// `--remove`, ends the process when that task is done.
///
/// # Errors
///
/// Returns an error if an address or the data folder is not available.
pub async fn start(options: Kv) -> Result<Running, Error> {
    let Some(node) = options.node.clone() else { return launcher::start(options).await };
    match (&options.backup, &options.remove) {
        (Some(folder), _) => admin::backup(&node, folder).await?,
        (_, Some(member)) => admin::remove(&node, member, options.force).await?,
        _ => return server::start(node, options).await,
    }
    std::process::exit(0)
}
