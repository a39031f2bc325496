//! A leaderless key-value store, in the family of Dynamo, Riak, and Cassandra.
//!
//! Its design has eight ideas:
//!
//! 1. `topology`: consistent hashing gives each key three replicas.
//! 2. `read`, `write`: any node accepts an operation, and has it run on a quorum of those replicas,
//!    with read repair. `replica` handles the coordinator's requests.
//! 3. `record`, `time`: dotted version vectors detect concurrent writes, and a hybrid logical clock
//!    orders them.
//! 4. `heartbeat`, `failure_detector`: each node detects failures by itself, including hung disks
//!    and clock skew.
//! 5. `hints`, `anti_entropy`: hinted handoff and Merkle trees make the replicas converge.
//! 6. `membership`: recovering, joining, and leaving are the same procedure.
//! 7. `sweep`: a tombstone is collected only when no node and no accepted backup can bring its key
//!    back.
//! 8. `cluster`, `bootstrap`: a cluster has an id, which `peers` checks on every connection.
//!
//! `api` has the Redis protocol and the HTTP routes, and `db` has the disk. To follow a command,
//! start in `api/connection.rs`. `server` starts a `node`, `admin` has the admin commands, and
//! `launcher` starts a local cluster and shows its nodes on a page.

#![forbid(unsafe_code)]

// The modules that implement the design ideas above.
mod anti_entropy;
mod bootstrap;
mod failure_detector;
mod heartbeat;
mod hints;
mod membership;
mod read;
mod replica;
mod sweep;
mod time;
mod topology;
mod write;

// The data types, and how they are sent between nodes.
mod cluster;
mod message;
mod peers;
mod record;

// The rest of the program: its interfaces, storage, and startup.
mod admin;
mod api;
mod db;
mod error;
mod launcher;
mod metrics;
mod node;
mod options;
mod server;

use common::{Error, Running};

use admin::Admin;
pub use cluster::ClusterId;
pub use options::Options;

/// Starts one node if `--node` is given, and otherwise a local cluster of processes. With
/// `--backup`, `--restore`, or `--remove`, runs that task instead, and then exits the process.
///
/// # Errors
///
/// Returns an error if an address or the data directory is not available, or if the task fails.
pub async fn start(options: Options) -> Result<Running, Error> {
    let Some(node) = options.node.clone() else { return launcher::start(options).await };
    let connect = || Admin::connect(&node, options.cluster);

    if let Some(directory) = &options.backup {
        connect().await?.backup(directory, options.force).await?;
    } else if !options.restore.is_empty() {
        connect().await?.restore(&options.restore, options.force).await?;
    } else if !options.remove.is_empty() {
        connect().await?.remove(&options.remove, options.force).await?;
    } else {
        return server::start(node, options).await;
    }
    std::process::exit(0)
}
