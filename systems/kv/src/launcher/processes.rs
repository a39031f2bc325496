//! The nodes of a local cluster, as separate processes.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use common::{Error, text_file};
use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::admin;
use crate::message::Request;
use crate::options::{HTTP_PORTS, Options};
use crate::peers::{Peers, greet};
use crate::topology::{MemberState, Members, NodeId};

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
    /// The nodes that the user has cut off from the others. A new process knows nothing of that, so
    /// the launcher tells it.
    cut_off: Mutex<Vec<NodeId>>,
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
        let list = options.data.join(LIST);
        let this = Self {
            options,
            peers: Peers::default(),
            children: Mutex::default(),
            cut_off: Mutex::default(),
        };

        if list.try_exists()? {
            let nodes = serde_json::from_str::<Vec<_>>(&text_file::read(&list)?);
            this.resume(&nodes.map_err(|error| format!("invalid {}: {error}", list.display()))?)
                .await?;
        } else {
            this.found().await?;
        }
        this.save()?;

        // Wait for the nodes to recover, so that the user's first command succeeds. If a node takes
        // too long, continue anyway, because the web page shows that the node is still recovering.
        let nodes = this.all();
        let recovered = join_all(nodes.iter().map(|node| this.wait_for_recovery(node)));
        let _ = timeout(RECOVERY_WAIT, recovered).await;
        Ok(this)
    }

    async fn found(&self) -> Result<(), Error> {
        let nodes = (0..self.options.nodes).map(|index| self.address(index));
        let nodes: Vec<_> = nodes.collect::<Result<_, _>>()?;

        nodes.iter().try_for_each(|node| self.spawn(node, "--members", &nodes))?;
        try_join_all(nodes.iter().map(|node| self.wait_for(node))).await.map(drop)
    }

    /// Starts the nodes of an earlier run. Only the nodes themselves know which of them have left,
    /// or never managed to join. So this starts them all, and then drops those that are no members,
    /// whether they have started or not.
    async fn resume(&self, nodes: &[NodeId]) -> Result<(), Error> {
        let start = async |node| {
            self.spawn(node, "--join", nodes)?;
            self.wait_for(node).await
        };
        let outcomes = join_all(nodes.iter().map(start)).await;
        let members = self.members().await;

        for (node, outcome) in nodes.iter().zip(outcomes) {
            if is_outsider(members.as_ref(), node) {
                tracing::info!("{node} is not a member, so it is taken off {LIST}");
                self.forget(node);
            } else {
                outcome?;
            }
        }
        Ok(())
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
                self.keep_partition().await;
            }
            Action::Leave(index) => {
                let request = Request::Remove { nodes: vec![node(index)?.clone()], force: false };
                let running = nodes.iter().find(|node| self.runs(node)).ok_or("no node runs")?;
                admin::call(&self.peers, running, request).await?;
            }
            Action::Join => {
                self.add_node(&nodes).await?;
                self.keep_partition().await;
            }
            Action::Partition(group) => {
                let group = group.iter().filter_map(|&index| nodes.get(index).cloned());
                *self.cut_off.lock() = group.collect();
                self.announce_partition().await;
            }
        }
        Ok(())
    }

    /// Extends the partition, if there is one, to a process that has just started. A new node is on
    /// the side of those that were not cut off.
    async fn keep_partition(&self) {
        if !self.cut_off.lock().is_empty() {
            self.announce_partition().await;
        }
    }

    /// Tells each node which of the others it cannot reach.
    async fn announce_partition(&self) {
        let nodes = self.all();
        let group = self.cut_off.lock().clone();

        for node in &nodes {
            let apart = nodes.iter().filter(|other| group.contains(other) != group.contains(node));
            let request = Request::CutOff(apart.cloned().collect());
            // Ignore errors, because a node that is not running has no connections to cut.
            let _ = self.peers.call(node, request).await;
        }
    }

    async fn add_node(&self, nodes: &[NodeId]) -> Result<(), Error> {
        let new = self.unused_address(nodes)?;
        self.spawn(&new, "--join", nodes)?;
        // Save the node before it runs. If the launcher crashed in between, the cluster would
        // otherwise have a member that no later run starts.
        self.save()?;

        let outcome = self.wait_for(&new).await;
        if outcome.is_err() && is_outsider(self.members().await.as_ref(), &new) {
            self.forget(&new);
            self.save()?;
        }
        outcome
    }

    /// Returns the members according to all nodes that answer, or `None` if none does.
    async fn members(&self) -> Option<Members> {
        let running: Vec<_> = self.all().into_iter().filter(|node| self.runs(node)).collect();
        let greetings = join_all(running.iter().map(|node| greet(node))).await;

        let views = greetings.into_iter().flatten().map(|greeting| greeting.members);
        views.reduce(|mut members, other| {
            members.merge(&other);
            members
        })
    }

    /// Takes a node off the list, and kills its process. Its directory stays.
    fn forget(&self, node: &NodeId) {
        self.children.lock().retain(|(known, _)| known != node);
    }

    /// Returns the first address that is not among `nodes` and has no directory. In the directory
    /// of a node that has left, a new node would exit immediately.
    fn unused_address(&self, nodes: &[NodeId]) -> Result<NodeId, Error> {
        let mut index = 0;
        loop {
            let node = self.address(index)?;
            if !nodes.contains(&node) && !self.directory(&node)?.try_exists()? {
                return Ok(node);
            }
            index += 1;
        }
    }

    fn directory(&self, node: &NodeId) -> Result<PathBuf, Error> {
        Ok(self.options.data.join(node.parse::<SocketAddr>()?.port().to_string()))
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
        let clients = self.clients(node).ok_or_else(|| format!("invalid node {node} in {LIST}"))?;
        let directory = self.directory(node)?;

        // Check that the addresses are free. Otherwise, a node of another cluster could answer
        // there and be mistaken for ours, and the page could not say why a node has ended.
        let http = SocketAddr::from(([127, 0, 0, 1], clients.port() + HTTP_PORTS));
        for address in [node.parse()?, clients, http] {
            TcpListener::bind(address)
                .map_err(|error| format!("cannot listen on {address}: {error}"))?;
        }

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

/// Returns whether a node is known to be no member, because it has left or has never joined.
fn is_outsider(members: Option<&Members>, node: &NodeId) -> bool {
    members.is_some_and(|members| members.state(node) == MemberState::Gone)
}
