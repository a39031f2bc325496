//! The command line.

use std::net::SocketAddr;

use crate::cluster::NodeId;

/// A distributed key-value store for Redis clients.
///
/// Starts a cluster on this machine, or one node of a cluster with `--node`.
#[derive(Clone, Debug, clap::Parser)]
pub struct Kv {
    /// The options of every system
    #[command(flatten)]
    pub service: service::Options,
    /// Address for Redis clients. The nodes of a local cluster use this port and the following ones
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:7600")]
    pub resp: SocketAddr,
    /// Name under which browsers may open the page, in addition to `localhost` and IP addresses
    #[arg(long, value_name = "NAME")]
    pub host: Vec<String>,
    /// Number of nodes in a local cluster
    #[arg(long, value_name = "NUMBER", default_value_t = 5, value_parser = clap::value_parser!(u16).range(3..=20))]
    pub nodes: u16,
    /// Start one node, at this address for other nodes
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub node: Option<NodeId>,
    /// Nodes of a new cluster, including this one
    #[arg(long, value_name = "ADDRESS:PORT,…", value_delimiter = ',', requires = "node")]
    pub members: Vec<NodeId>,
    /// Any nodes of a running cluster, to join it
    #[arg(
        long,
        value_name = "ADDRESS:PORT,…",
        value_delimiter = ',',
        requires = "node",
        conflicts_with = "members"
    )]
    pub join: Vec<NodeId>,
    /// Seconds for which nodes remember deleted keys. A node that was down for longer needs an empty folder
    #[arg(long, value_name = "SECONDS", default_value_t = 864_000)]
    pub grace: u64,
    /// End when the standard input is closed, because the cluster has ended
    #[arg(long, hide = true)]
    pub supervised: bool,
}
