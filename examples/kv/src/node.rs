//! One node: what it holds, and how it answers other nodes.

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::routing::get;
use axum::{Json, Router};
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use service::{Running, Shutdown};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use voussoir::quorum::{HintStore, Hlc, MemberState, MerkleNode, Nanos, TombstoneGc, View};

use crate::cluster::{Cluster, NodeId, REPLICAS, position};
use crate::item::Record;
use crate::message::{Outcome, Request, Response, Status};
use crate::peers::{self, Peers};
use crate::store::Store;
use crate::{Error, Kv, clients};

/// Serves a connection until it ends.
type Serve = fn(Arc<Node>, TcpStream) -> BoxFuture<'static, io::Result<()>>;

/// The number of records in one answer.
const PAGE: usize = 256;

/// The longest time that a hint is kept.
const HINT_WINDOW: Duration = Duration::from_secs(3 * 3600);

/// A node of the cluster.
pub(crate) struct Node {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) store: Arc<Store>,
    pub(crate) peers: Peers,
    pub(crate) clock: Hlc,
    /// Whether the node may lack writes that it has acknowledged before it crashed or lost its disk.
    pub(crate) recovering: AtomicBool,
    /// The keys that other nodes have missed.
    pub(crate) hints: Mutex<HintStore<NodeId, Bytes>>,
    /// The number of records that were different on a replica.
    pub(crate) repairs: AtomicU64,
    pub(crate) commands: AtomicU64,
    /// Limits the commands of clients that run at the same time. Under more load, they wait here and not for
    /// other nodes, which would be reported as failures.
    pub(crate) running: Semaphore,
    /// How long the node remembers deleted keys.
    pub(crate) grace: Duration,
    tombstones: TombstoneGc<NodeId>,
}

impl Node {
    /// Sends a request to a node, which can be this one.
    ///
    /// # Errors
    ///
    /// Returns an error if there is no answer in time.
    pub(crate) async fn ask(self: &Arc<Self>, to: NodeId, request: Request) -> Outcome<Response> {
        if to == self.cluster.me {
            return Ok(self.answer(request).await);
        }
        self.peers.call(to, request).await
    }

    /// Answers a request.
    pub(crate) async fn answer(self: &Arc<Self>, request: Request) -> Response {
        let answered = match request {
            Request::Read { .. } if self.recovering.load(Ordering::Relaxed) => {
                Ok(Response::Refused("the node may lack writes".to_owned()))
            }
            Request::Read { key, values } => self.store.get(&key).map(|record| {
                Response::Record(if values { record } else { record.as_ref().map(Record::header) })
            }),
            Request::Store(records) => self.merge(records).await.map(|_| Response::Stored),
            Request::Write { key, write } => {
                // Boxed, because coordinating a write asks nodes, which can be this one.
                let write: BoxFuture<'_, _> = Box::pin(self.coordinate(key, write));
                Ok(Response::Written(write.await))
            }
            Request::View(view) => {
                self.learn(&view);
                Ok(Response::View(self.cluster.topology().view.clone()))
            }
            Request::Hashes { with, topology, of } => self.hashes(with, topology, of).await,
            Request::Range { with, range, after } => self.range(with, &range, after.as_deref()),
            Request::Keys { from, limit } => self.keys(from, limit),
            Request::Status => Ok(Response::Status(Box::new(self.status()))),
            Request::CutOff(nodes) => {
                self.cluster.cut_off(nodes);
                Ok(Response::Stored)
            }
            Request::CopyFrom(other) => self.compare(other).await.map(|()| Response::Stored),
            Request::Leave if !self.cluster.can_spare_me() => {
                Ok(Response::Refused(format!("the cluster needs {REPLICAS} nodes")))
            }
            Request::Leave => {
                tokio::spawn(Arc::clone(self).leave());
                Ok(Response::Stored)
            }
        };
        answered.unwrap_or_else(|error| {
            tracing::info!(%error, "cannot answer a request");
            Response::Refused(error.to_string())
        })
    }

    /// Merges records into the store. When they are on the disk, returns how many have changed.
    ///
    /// # Errors
    ///
    /// Returns an error if the disk fails, or if a record is from the future: no node could overwrite it.
    pub(crate) async fn merge(&self, records: Vec<(Bytes, Record)>) -> Result<u64, Error> {
        let (mut last, mut changed) = (0, 0);
        for (key, record) in records {
            self.clock.check(record.time())?;
            let is_obsolete = self.is_obsolete(&record);
            let ((), _, change) = self.store.update(&key, |ours| {
                // Another replica may still have a tombstone that this one has removed.
                if !is_obsolete || !ours.context().is_empty() {
                    ours.sync(&record.0);
                }
            })?;
            last = last.max(change);
            changed += u64::from(change > 0);
        }
        self.store.durable(last).await;
        Ok(changed)
    }

    /// Returns whether all values were deleted or expired so long ago that every replica knows it.
    pub(crate) fn is_obsolete(&self, record: &Record) -> bool {
        let now = millis();
        // Only the age counts: a node that was down for longer refuses to start.
        let is_old = |since| self.tombstones.check(Nanos::from_millis(now), since, &[]).is_ok();
        record.0.values().all(|item| item.dead_since(now).is_some_and(is_old))
    }

    /// Takes over what another node knows about the members.
    pub(crate) fn learn(&self, view: &View<NodeId>) {
        let Some(topology) = self.cluster.merge(view) else { return };
        tracing::info!(members = ?topology.view.members(), "members changed");
        if let Err(error) = self.store.save(false) {
            tracing::error!(%error, "cannot store the members");
        }
    }

    async fn hashes(
        &self,
        with: NodeId,
        topology: u64,
        of: Option<MerkleNode>,
    ) -> Result<Response, Error> {
        let (ours, tree) = self.store.tree(with).await?;
        if ours != topology {
            return Ok(Response::Refused("the nodes know different members".to_owned()));
        }
        Ok(Response::Hashes(match of {
            None => vec![tree.root()],
            Some(node) => tree.children(node).ok_or("unknown tree node")?.to_vec(),
        }))
    }

    fn range(
        &self,
        with: NodeId,
        range: &RangeInclusive<u64>,
        after: Option<&[u8]>,
    ) -> Result<Response, Error> {
        let (mut records, last) = self.store.range(range, after, PAGE)?;
        let topology = self.cluster.topology();
        records.retain(|(key, _)| topology.owners(position(key)).contains(&with));
        Ok(Response::Range(records, last))
    }

    fn keys(&self, from: u64, limit: usize) -> Result<Response, Error> {
        let (records, last) = self.store.range(&(from..=u64::MAX), None, limit)?;
        let now = millis();
        let keys = records.into_iter().filter(|(_, record)| record.value(now).is_some());
        let keys = keys.map(|(key, _)| (position(&key), key)).collect();
        Ok(Response::Keys(keys, last.and_then(|key| position(&key).checked_add(1))))
    }

    /// Returns how this node is.
    pub(crate) fn status(&self) -> Status {
        let hints = self.hints.lock();
        let waiting = hints.targets().map(|target| (*target, hints.pending(target).count()));
        Status {
            keys: self.store.keys.load(Ordering::Relaxed),
            recovering: self.recovering.load(Ordering::Relaxed),
            hints: waiting.collect(),
            repairs: self.repairs.load(Ordering::Relaxed),
            commands: self.commands.load(Ordering::Relaxed),
            view: self.cluster.topology().view.clone(),
            down: self.cluster.down.read().clone(),
        }
    }
}

/// Starts a node.
///
/// # Errors
///
/// Returns an error if an address or the data folder is not available.
pub(crate) async fn start(me: NodeId, options: Kv) -> Result<Running, Error> {
    let mut view = View::new();
    for member in &options.members {
        view.set(*member, 1, MemberState::Up);
    }
    let cluster = Arc::new(Cluster::new(me, view)?);
    let (store, opened) = {
        let (folder, cluster) = (options.service.data.clone(), Arc::clone(&cluster));
        tokio::task::spawn_blocking(move || Store::open(&folder, cluster)).await??
    };
    let grace = Duration::from_secs(options.grace);
    if opened.ran.is_some_and(|ran| ran + grace.as_millis() as u64 <= millis()) {
        let problem =
            "this node was down for longer than --grace, so that deleted keys could come back";
        return Err(format!("{problem}; start it with an empty folder and --join").into());
    }
    let window = HINT_WINDOW.min(grace / 2);
    let node = Arc::new(Node {
        peers: Peers::new(Arc::clone(&cluster)),
        store,
        clock: Hlc::builder().build()?,
        recovering: (opened.crashed || !options.join.is_empty() && cluster.myself().is_none())
            .into(),
        hints: Mutex::new(HintStore::new().window(window)),
        repairs: AtomicU64::new(0),
        commands: AtomicU64::new(0),
        running: Semaphore::new(256),
        grace,
        tombstones: TombstoneGc::new(grace, window)?,
        cluster,
    });

    let in_use = |address| move |error| format!("cannot listen on {address}: {error}");
    let others = TcpListener::bind(me).await.map_err(in_use(me))?;
    let gossip = UdpSocket::bind(me).await.map_err(in_use(me))?;
    // Members may have joined or left while this node was down.
    join_all(node.cluster.others().into_iter().map(|other| node.exchange_views(other))).await;
    let clients = TcpListener::bind(options.resp).await.map_err(in_use(options.resp))?;

    let shutdown = Shutdown::default();
    let accept = |listener, serve: Serve| {
        let (shutdown, node) = (shutdown.clone(), Arc::clone(&node));
        tokio::spawn(async move {
            // The protocols cannot announce the end, so the shutdown ends all connections.
            let serve = |stream, _| {
                let connection = serve(Arc::clone(&node), stream);
                shutdown.draining.clone().run_until_cancelled_owned(connection).map(drop).boxed()
            };
            shutdown.accept(listener, &serve).await;
        });
    };
    accept(others, |node, stream| Box::pin(peers::serve(node, stream)));
    accept(clients, |node, stream| Box::pin(clients::serve(node, stream)));
    shutdown.spawn(crate::gossip::run(Arc::clone(&node.cluster), gossip, millis()));
    shutdown.spawn(Arc::clone(&node).maintain());
    shutdown.spawn(Arc::clone(&node).catch_up(options.join));

    let (shown, store) = (Arc::clone(&node), Arc::clone(&node.store));
    let app = Router::new().route("/", get(async move || Json(shown.status())));
    if options.supervised {
        shutdown.spawn(stop_with_launcher(Arc::clone(&node.store)));
    }
    let app = service::guard::console(app, &options.host);
    let running = Running::start(options.service.listen(0), app, shutdown).await?;
    Ok(running.at_stop(async move { store.close() }))
}

/// Stops this process when its standard input is closed, which also happens if the launcher crashes.
async fn stop_with_launcher(store: Arc<Store>) {
    let _ = tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await;
    store.close();
    std::process::exit(0);
}

/// Returns the time in milliseconds since 1970.
pub(crate) fn millis() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
