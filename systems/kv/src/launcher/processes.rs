//! The nodes of a local cluster, as separate processes.

use std::net::{SocketAddr, TcpListener};
use std::process::Stdio;
use std::time::Duration;

use common::Error;
use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::admin;
use crate::message::Request;
use crate::options::{HTTP_PORTS, Options};
use crate::peers::{Peers, greet};
use crate::topology::NodeId;

/// The file with the addresses of the nodes.
const LIST: &str = "cluster.json";

/// The offset between two ports of a node. If Redis clients connect to port 6379, other nodes
/// connect to port 6479.
const PEER_PORTS: u16 = 100;

const RECOVERY_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Processes {
    options: Options,
    pub(super) peers: Peers,
    /// The address and the process of each node. A restart replaces the process, but keeps the
    /// address.
    children: Mutex<Vec<(NodeId, Child)>>,
}

/// An action that the user requests with a button on the cluster's web page. Nodes are identified
/// by their index.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    /// Ends a process immediately, as `kill -9` does.
    Kill(usize),
    /// Starts a process again.
    Start(usize),
    /// Removes a running or dead node from the cluster.
    Leave(usize),
    /// Adds a new node.
    Join,
    /// Cuts the connections between these nodes and the others. An empty list restores them.
    Partition(Vec<usize>),
}

impl Processes {
    /// Restarts the nodes of an earlier run if the data directory lists any, and otherwise starts a
    /// new cluster.
    pub(super) async fn start(options: Options) -> Result<Self, Error> {
        std::fs::create_dir_all(&options.data)?;
        let list = std::fs::read(options.data.join(LIST));
        let this = Self { options, peers: Peers::default(), children: Mutex::default() };

        let (option, nodes): (_, Vec<_>) = if let Ok(list) = list {
            ("--join", serde_json::from_slice(&list)?)
        } else {
            let nodes = (0..this.options.nodes).map(|index| this.address(index));
            ("--members", nodes.collect::<Result<_, _>>()?)
        };

        nodes.iter().try_for_each(|node| this.spawn(node, option, &nodes))?;
        try_join_all(nodes.iter().map(|node| this.wait_for(node))).await?;
        this.save()?;

        // Wait for the nodes to recover, so that the user's first command succeeds. If a node takes
        // too long, continue anyway, because the web page shows that the node is still recovering.
        let recovered = join_all(nodes.iter().map(|node| this.wait_for_recovery(node)));
        let _ = timeout(RECOVERY_WAIT, recovered).await;
        Ok(this)
    }

    /// Stops the nodes. A node exits when its standard input is closed, and `Child::wait` closes
    /// it. Nodes that are still running after 20 seconds are killed.
    pub(super) async fn stop(&self) {
        let mut children = std::mem::take(&mut *self.children.lock());
        let stopped = join_all(children.iter_mut().map(|(_, child)| child.wait()));
        let _ = timeout(Duration::from_secs(20), stopped).await;
    }

    pub(super) fn all(&self) -> Vec<NodeId> {
        self.children.lock().iter().map(|(node, _)| node.clone()).collect()
    }

    pub(super) fn runs(&self, node: &str) -> bool {
        let mut children = self.children.lock();
        children.iter_mut().any(|(id, child)| id == node && matches!(child.try_wait(), Ok(None)))
    }

    pub(super) async fn act(&self, action: Action) -> Result<(), Error> {
        let nodes = self.all();
        let node = |index: usize| nodes.get(index).ok_or("unknown node");

        match action {
            Action::Kill(index) => {
                self.children.lock().get_mut(index).ok_or("unknown node")?.1.start_kill()?;
                while self.runs(node(index)?) {
                    sleep(Duration::from_millis(5)).await;
                }
            }
            Action::Start(index) => {
                if !self.runs(node(index)?) {
                    self.spawn(node(index)?, "--join", &nodes)?;
                }
                self.wait_for(node(index)?).await?;
            }
            Action::Leave(index) => {
                let request = Request::Remove { nodes: vec![node(index)?.clone()], force: false };
                let running = nodes.iter().find(|node| self.runs(node)).ok_or("no node runs")?;
                admin::call(&self.peers, running, request).await?;
            }
            Action::Join => {
                let new = self.address(nodes.len().try_into()?)?;
                self.spawn(&new, "--join", &nodes)?;
                self.save()?;
                self.wait_for(&new).await?;
            }
            Action::Partition(group) => {
                for (index, node) in nodes.iter().enumerate() {
                    let is_apart = |other: &usize| group.contains(other) != group.contains(&index);
                    let apart = (0..nodes.len()).filter(is_apart).map(|at| nodes[at].clone());
                    // Ignore errors, because a node that is not running has no connections to cut.
                    let _ = self.peers.call(node, Request::CutOff(apart.collect())).await;
                }
            }
        }
        Ok(())
    }

    /// Returns the address of the node with this index.
    fn address(&self, index: u16) -> Result<NodeId, Error> {
        let resp = self.options.resp;
        let port = resp.port().checked_add(PEER_PORTS + index).filter(|_| index < HTTP_PORTS);
        let ip = if resp.ip().is_unspecified() { [127, 0, 0, 1].into() } else { resp.ip() };
        Ok(SocketAddr::new(ip, port.ok_or("no ports are left above --resp")?).to_string())
    }

    /// Returns the address at which a node serves Redis clients.
    pub(super) fn clients(&self, node: &str) -> Option<SocketAddr> {
        let port = node.parse::<SocketAddr>().ok()?.port().checked_sub(PEER_PORTS)?;
        Some((self.options.resp.ip(), port).into())
    }

    /// Starts the process of a node, replacing any earlier one. `option` is `--members` or
    /// `--join`, and `nodes` is its value.
    fn spawn(&self, node: &NodeId, option: &str, nodes: &[NodeId]) -> Result<(), Error> {
        // Check that the address is free. Otherwise, a node of another cluster could answer there,
        // and be mistaken for ours.
        TcpListener::bind(node).map_err(|error| format!("cannot listen on {node}: {error}"))?;
        let clients = self.clients(node).ok_or_else(|| format!("invalid node {node} in {LIST}"))?;
        let directory = self.options.data.join((clients.port() + PEER_PORTS).to_string());

        let mut command = Command::new(std::env::current_exe()?);
        command.env("RUST_LOG", std::env::var("RUST_LOG").unwrap_or_else(|_| "warn".to_owned()));
        command.args(["--supervised", "--data"]).arg(directory);
        command.args(["--node", node, "--resp", &clients.to_string()]);
        let grace = voussoir::duration::text(self.options.grace).to_string();
        command.args(["--grace", &grace, option, &nodes.join(",")]);
        let server = &self.options.server;
        command.arg(format!("--client-connections={}", server.client_connections));
        command.arg(format!("--client-requests={}", server.client_requests));
        command.args(server.trust.iter().map(|network| format!("--trust={network}")));
        command.args(server.no_client_limits.then_some("--no-client-limits"));

        let child =
            command.stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true).spawn()?;

        let mut children = self.children.lock();
        match children.iter_mut().find(|(known, _)| known == node) {
            Some((_, earlier)) => *earlier = child,
            None => children.push((node.clone(), child)),
        }
        Ok(())
    }

    /// Remembers the nodes for the next start.
    fn save(&self) -> Result<(), Error> {
        Ok(std::fs::write(self.options.data.join(LIST), serde_json::to_vec(&self.all())?)?)
    }

    /// Waits until a node responds with a cluster id. The first id that we get is used for all
    /// later requests.
    async fn wait_for(&self, node: &NodeId) -> Result<(), Error> {
        loop {
            if let Some(id) = greet(node).await.ok().and_then(|greeting| greeting.cluster_id()) {
                self.peers.set_cluster(id);
                return Ok(());
            }
            if !self.runs(node) {
                return Err(format!("{node} has ended; see its messages above").into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_for_recovery(&self, node: &NodeId) {
        while admin::status(&self.peers, node).await.is_ok_and(|status| status.recovering) {
            sleep(POLL_INTERVAL).await;
        }
    }
}
