//! The command line.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, value_parser};
use common::ServerOptions;

use crate::topology::NodeId;

/// The default distance between the ports of a node for Redis clients and for HTTP.
pub(crate) const HTTP_PORTS: u16 = 50;

/// A distributed key-value store for Redis clients.
///
/// Starts a cluster on this machine, or one node of a cluster with `--node`.
#[derive(Clone, Debug, clap::Parser)]
#[command(group(ArgGroup::new("task").args(["members", "join", "backup", "remove"]).requires("node")))]
pub struct Kv {
    /// Address of the page [default: 127.0.0.1:7500], or of the metrics of one node [default: 127.0.0.1, 50
    /// ports above --resp]
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub listen: Option<SocketAddr>,
    /// Folder for the data
    #[arg(long, value_name = "FOLDER", default_value = "data")]
    pub data: PathBuf,
    /// Address for Redis clients. The nodes of a local cluster use this port and the following ones
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:7600")]
    pub resp: SocketAddr,
    /// Name under which browsers may open the page, in addition to `localhost` and IP addresses
    #[arg(long, value_name = "NAME")]
    pub host: Vec<String>,
    /// Number of nodes in a local cluster
    #[arg(long, value_name = "NUMBER", default_value_t = 5, conflicts_with = "node")]
    #[arg(value_parser = value_parser!(u16).range(3..=20))]
    pub nodes: u16,
    /// Start one node, at this address for other nodes. With --backup or --remove: the running node to ask
    #[arg(long, value_name = "HOST:PORT", value_parser = node)]
    pub node: Option<NodeId>,
    /// Nodes of a new cluster, including this one
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = node)]
    pub members: Vec<NodeId>,
    /// Any nodes of a running cluster, to join it
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', value_parser = node)]
    pub join: Vec<NodeId>,
    /// Copy the data of a running node to a new folder
    #[arg(long, value_name = "FOLDER")]
    pub backup: Option<PathBuf>,
    /// Remove a running or dead node from the cluster, after the others have copied its keys
    #[arg(long, value_name = "HOST:PORT", value_parser = node)]
    pub remove: Option<NodeId>,
    /// Remove the node before its keys are copied. Reads can miss writes until they are
    #[arg(long, requires = "remove")]
    pub force: bool,
    /// Time for which all replicas remember a deleted key. Older data folders and backups are refused
    #[arg(long, value_name = "DURATION", default_value = "10d", value_parser = grace)]
    pub grace: Duration,
    /// The limits of clients.
    #[command(flatten)]
    pub server: ServerOptions,
    /// End when the standard input is closed, because the cluster has ended
    #[arg(long, hide = true)]
    pub supervised: bool,
}

fn grace(text: &str) -> Result<Duration, &'static str> {
    let valid = Duration::from_secs(1)..=Duration::from_secs(36_500 * 86_400);
    let time = voussoir::duration::parse(text).ok().filter(|time| valid.contains(time));
    time.ok_or("expected a duration from 1s to 36500d")
}

fn node(text: &str) -> Result<NodeId, &'static str> {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let is_any = text.parse().is_ok_and(|address: SocketAddr| address.ip().is_unspecified());
    if host.is_empty() || is_any || port.parse::<NonZeroU16>().is_err() {
        return Err("expected a host and a port that other nodes can reach, such as 10.0.0.1:7700");
    }
    Ok(text.to_owned())
}
