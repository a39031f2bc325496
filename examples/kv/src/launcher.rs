//! Starts the nodes of a local cluster as processes of their own, and serves the page that shows them and
//! breaks them.

use std::net::TcpListener;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Json, Router};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};
use http::StatusCode;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use service::events::History;
use service::{Page, Problem, Running, Shutdown};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use voussoir::quorum::View;

use crate::cluster::{Cluster, NodeId, position};
use crate::message::{Request, Response, Status};
use crate::node::millis;
use crate::peers::Peers;
use crate::{Error, Kv};

/// How often the page gets news.
const INTERVAL: Duration = Duration::from_millis(500);

/// The file with the addresses of the nodes.
const LIST: &str = "cluster.json";

/// The distance between the ports of a node for clients and for other nodes.
const PEER_PORTS: u16 = 100;

struct Launcher {
    options: Kv,
    nodes: Mutex<Vec<Process>>,
    cluster: Arc<Cluster>,
    peers: Peers,
    history: History,
}

/// A node that this launcher has started. Its address stays the same after a restart.
struct Process {
    node: NodeId,
    child: Child,
}

/// A button of the page. It names a node by its index.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Action {
    /// Ends a process at once, as `kill -9` does.
    Kill(usize),
    /// Starts a process again.
    Start(usize),
    /// Hands over the data of a node, and removes it from the cluster.
    Leave(usize),
    /// Adds a new node.
    Join,
    /// Cuts the connections between these nodes and the others. An empty list restores them.
    Partition(Vec<usize>),
}

/// Starts a cluster.
///
/// # Errors
///
/// Returns an error if a process cannot be started.
pub(crate) async fn start(options: Kv) -> Result<Running, Error> {
    std::fs::create_dir_all(&options.service.data)?;
    let cluster = Arc::new(Cluster::new(([0, 0, 0, 0], 0).into(), View::new())?);
    let launcher = Arc::new(Launcher {
        peers: Peers::new(Arc::clone(&cluster)),
        cluster,
        nodes: Mutex::default(),
        history: History::new(1),
        options,
    });
    launcher.start_all().await?;

    let shutdown = Shutdown::default();
    shutdown.spawn(Arc::clone(&launcher).watch());
    let draining = shutdown.draining.clone();
    let page = Page::new(
        "voussoir key-value store",
        include_str!("page/style.css"),
        include_str!("page/page.html"),
        include_str!("page/page.js"),
    );
    let shown = Arc::clone(&launcher);
    let app = Router::new()
        .route("/", get(page))
        .route("/events", get(async move || shown.history.response(draining)))
        .route("/ring", get(ring))
        .route("/keys/{key}", get(key))
        .route("/actions", post(act))
        .with_state(Arc::clone(&launcher));
    let app = service::guard::console(app, &launcher.options.host);
    let running = Running::start(launcher.options.service.listen(7500), app, shutdown).await?;
    Ok(running.at_stop(async move {
        let mut nodes = std::mem::take(&mut *launcher.nodes.lock());
        // Closes the standard input of the nodes, which then stop. The remaining ones are killed.
        let stopped = join_all(nodes.iter_mut().map(|process| process.child.wait()));
        let _ = timeout(Duration::from_secs(20), stopped).await;
    }))
}

impl Launcher {
    /// Starts the nodes of an earlier run, or those of a new cluster.
    async fn start_all(&self) -> Result<(), Error> {
        let list = std::fs::read(self.options.service.data.join(LIST));
        let (option, nodes): (_, Vec<_>) = if let Ok(list) = list {
            ("--join", serde_json::from_slice(&list)?)
        } else {
            let nodes = (0..self.options.nodes.into()).map(|index| self.address(index));
            ("--members", nodes.collect::<Result<_, _>>()?)
        };
        for node in &nodes {
            self.spawn(*node, option, &nodes)?;
        }
        try_join_all((0..nodes.len()).map(|index| self.wait_for(index))).await?;
        self.save()
    }

    /// Returns the address of the node with this index.
    fn address(&self, index: usize) -> Result<NodeId, Error> {
        let port = usize::from(self.options.resp.port()) + usize::from(PEER_PORTS) + index;
        let port = u16::try_from(port).map_err(|_| "--resp: port too high")?;
        Ok((self.options.resp.ip(), port).into())
    }

    /// Starts the process of a node, which replaces an earlier one. `option` says what `nodes` are.
    fn spawn(&self, node: NodeId, option: &str, nodes: &[NodeId]) -> Result<(), Error> {
        // Otherwise, the node of another cluster could answer instead.
        TcpListener::bind(node).map_err(|error| format!("cannot listen on {node}: {error}"))?;
        let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
        let folder = self.options.service.data.join(node.port().to_string());
        let mut command = Command::new(std::env::current_exe()?);
        command.env("RUST_LOG", std::env::var("RUST_LOG").unwrap_or_else(|_| "warn".to_owned()));
        command.args(["--supervised", "--listen", "127.0.0.1:0", "--data"]).arg(folder);
        command.args(["--node", &node.to_string(), "--resp", &clients(node).to_string()]);
        command.args(["--grace", &self.options.grace.to_string(), option, &nodes.join(",")]);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true);
        let process = Process { node, child: command.spawn()? };
        let mut nodes = self.nodes.lock();
        match nodes.iter_mut().find(|known| known.node == node) {
            Some(known) => *known = process,
            None => nodes.push(process),
        }
        Ok(())
    }

    /// Remembers the nodes for the next start.
    fn save(&self) -> Result<(), Error> {
        let list = serde_json::to_vec(&self.all())?;
        Ok(std::fs::write(self.options.service.data.join(LIST), list)?)
    }

    fn all(&self) -> Vec<NodeId> {
        self.nodes.lock().iter().map(|process| process.node).collect()
    }

    /// Returns the address of a node, and whether its process runs.
    fn node(&self, index: usize) -> Result<(NodeId, bool), Error> {
        let mut nodes = self.nodes.lock();
        let process = nodes.get_mut(index).ok_or("unknown node")?;
        Ok((process.node, runs(process)))
    }

    /// Waits until a node answers.
    async fn wait_for(&self, index: usize) -> Result<(), Error> {
        while let (node, runs) = self.node(index)?
            && self.status(node).await.is_none()
        {
            if !runs {
                return Err(format!("{node} has ended; see its messages above").into());
            }
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    async fn status(&self, node: NodeId) -> Option<Status> {
        match timeout(INTERVAL, self.peers.call(node, Request::Status)).await {
            Ok(Ok(Response::Status(status))) => Some(*status),
            _ => None,
        }
    }

    /// Asks all nodes how they are, again and again, and tells the page.
    async fn watch(self: Arc<Self>) {
        loop {
            let statuses = join_all(self.all().into_iter().map(|node| self.status(node))).await;
            for status in statuses.iter().flatten() {
                self.cluster.merge(&status.view);
            }
            let topology = self.cluster.topology();
            let shown: Vec<_> = {
                let mut nodes = self.nodes.lock();
                let shown = nodes.iter_mut().zip(&statuses).map(|(process, status)| {
                    let (node, runs) = (process.node, runs(process));
                    let (at, state) = (clients(node), topology.view.state(&node));
                    json!({ "node": node, "clients": at, "runs": runs, "state": state, "status": status })
                });
                shown.collect()
            };
            let version = topology.version.to_string();
            let news = json!({ "nodes": shown, "ring": version, "time": millis() });
            self.history.push(news.to_string().into());
            sleep(INTERVAL).await;
        }
    }

    async fn act(&self, action: Action) -> Result<(), Error> {
        match action {
            Action::Kill(index) => {
                self.nodes.lock().get_mut(index).ok_or("unknown node")?.child.start_kill()?;
                while self.node(index)?.1 {
                    sleep(Duration::from_millis(5)).await;
                }
            }
            Action::Start(index) => {
                let (node, runs) = self.node(index)?;
                if !runs {
                    self.spawn(node, "--join", &self.all())?;
                }
                self.wait_for(index).await?;
            }
            Action::Leave(index) => {
                let node = self.node(index)?.0;
                if let Response::Refused(reason) = self.peers.call(node, Request::Leave).await? {
                    return Err(reason.into());
                }
            }
            Action::Join => {
                let nodes = self.all();
                self.spawn(self.address(nodes.len())?, "--join", &nodes)?;
                self.save()?;
                self.wait_for(nodes.len()).await?;
            }
            Action::Partition(group) => {
                let nodes = self.all();
                let group = group.iter().filter_map(|index| nodes.get(*index).copied());
                let request = Request::CutOff(group.collect());
                // Nodes that do not run have no connections.
                join_all(nodes.iter().map(|node| self.peers.call(*node, request.clone()))).await;
            }
        }
        Ok(())
    }
}

fn runs(process: &mut Process) -> bool {
    matches!(process.child.try_wait(), Ok(None))
}

/// Returns the address of a node for clients.
fn clients(node: NodeId) -> NodeId {
    (node.ip(), node.port() - PEER_PORTS).into()
}

async fn act(
    State(launcher): State<Arc<Launcher>>,
    Json(action): Json<Action>,
) -> Result<StatusCode, Problem> {
    tracing::info!(?action, "requested");
    let done = launcher.act(action).await;
    done.map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| Problem::new(StatusCode::CONFLICT, "kv:action-failed", error.to_string()))
}

/// Returns the ranges of the ring: where each ends, as a share of the circle, and the node that owns it.
async fn ring(State(launcher): State<Arc<Launcher>>) -> Json<Value> {
    let topology = launcher.cluster.topology();
    let ranges = topology.ring.ranges().map(|(range, node)| (share(range.through()), node.id()));
    Json(json!(ranges.collect::<Vec<_>>()))
}

/// Returns where a key is on the ring, and what each of its replicas has.
async fn key(State(launcher): State<Arc<Launcher>>, Path(key): Path<String>) -> Json<Value> {
    let topology = launcher.cluster.topology();
    let (at, now) = (position(key.as_bytes()), millis());
    let replicas = topology.owners(at).into_iter().map(async |node| {
        let request = Request::Read { key: Bytes::from(key.clone()), values: true };
        let record = match launcher.peers.call(node, request).await {
            Ok(Response::Record(record)) => Some(record),
            _ => None,
        };
        let items = record.iter().flatten().flat_map(|record| record.0.values());
        let values = items.filter_map(|item| {
            let text = item.value(now)?;
            let text: String = String::from_utf8_lossy(&text).chars().take(80).collect();
            Some(json!({ "value": text, "written": item.stamp().time.millis() }))
        });
        let values: Vec<_> = values.collect();
        json!({ "node": node, "answers": record.is_some(), "values": values })
    });
    let replicas = join_all(replicas).await;
    Json(json!({ "position": share(at), "replicas": replicas }))
}

fn share(position: u64) -> f64 {
    position as f64 / u64::MAX as f64
}
