//! The state of one node, which all its tasks share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use common::Error;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Semaphore;
use voussoir::quorum::{Actor, Clock, HintStore, TombstoneGc};

use crate::links::Links;
use crate::message::{Failure, Outcome, Progress, Request, Response, Status};
use crate::metrics::Metrics;
use crate::peers::Peers;
use crate::db::{Disk, Saved, Store};
use crate::time::Time;
use crate::topology::{Members, NodeId, Topology};

/// The longest time that a hint is kept.
const HINT_WINDOW: Duration = Duration::from_secs(3 * 3600);

/// The memory of the hints for one node. A hint holds a key, but no value.
const HINT_BYTES: usize = 16 << 20;

/// A node of the cluster.
pub(crate) struct Node {
    pub(crate) me: NodeId,
    pub(crate) store: Arc<Store>,
    pub(crate) peers: Peers,
    pub(crate) links: Arc<Links>,
    pub(crate) time: Time,
    /// New at every start. After a crash or with a restored backup, other nodes may have a write that this disk
    /// lacks, and the node must not use the number of that write again.
    pub(crate) actor: Actor,
    pub(crate) metrics: Metrics,
    pub(crate) progress: Mutex<Progress>,
    /// The keys that other nodes have missed.
    pub(crate) hints: Mutex<HintStore<NodeId, Bytes>>,
    /// Limits the reads and writes of clients that run at the same time. Under more load, they wait here and
    /// not for other nodes, which would be reported as failures.
    pub(crate) running: Semaphore,
    /// Held during a comparison, because two at once would copy the same records.
    pub(crate) comparing: tokio::sync::Mutex<()>,
    pub(crate) tombstones: TombstoneGc,
    pub(crate) saved: Mutex<Saved>,
    topology: RwLock<Arc<Topology>>,
}

impl Node {
    /// Creates a node that remembers deleted keys for the time `grace`.
    pub(crate) fn new(disk: Disk, saved: Saved, grace: Duration) -> Result<Self, Error> {
        let (links, window) = (Arc::default(), HINT_WINDOW.min(grace / 2));
        Ok(Self {
            me: saved.node.clone(),
            store: Store::start(disk, saved.node.clone())?,
            peers: Peers::default(),
            time: Time::new(Arc::clone(&links))?,
            actor: Actor::random(),
            links,
            metrics: Metrics::new(),
            // Even after a proper stop, because the folder may have been replaced with an older copy.
            progress: Mutex::new(Progress::Recovering),
            hints: Mutex::new(HintStore::new().window(window).max_bytes_per_target(HINT_BYTES)),
            running: Semaphore::new(256),
            comparing: tokio::sync::Mutex::default(),
            tombstones: TombstoneGc::new(grace, window)?,
            topology: RwLock::new(Arc::new(Topology::new(saved.members.clone())?)),
            saved: Mutex::new(saved),
        })
    }

    /// Returns the current topology.
    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.read())
    }

    /// Runs an operation, and runs it again if it was refused while the members changed.
    pub(crate) async fn with_topology<T, F: Future<Output = Outcome<T>>>(
        &self,
        operation: impl Fn(Arc<Topology>) -> F,
    ) -> Outcome<T> {
        loop {
            let topology = self.topology();
            match operation(Arc::clone(&topology)).await {
                Err(Failure::Unavailable(_)) if self.topology().version != topology.version => {}
                result => return result,
            }
        }
    }

    /// Takes over what is later in `members`.
    pub(crate) fn learn(&self, members: &Members) -> Result<(), Error> {
        self.save(|saved| saved.members.merge(members))
    }

    /// Changes what the node stores about itself. The change takes effect when it is on the disk, so that
    /// the node never accepts an older topology again after a crash.
    pub(crate) fn save(&self, change: impl FnOnce(&mut Saved)) -> Result<(), Error> {
        let mut saved = self.saved.lock();
        let mut changed = saved.clone();
        change(&mut changed);
        if changed != *saved {
            self.store.disk.save(&changed)?;
        }
        if changed.members != saved.members {
            *self.topology.write() = Arc::new(Topology::new(changed.members.clone())?);
            let members: Vec<_> = changed.members.present().map(ToString::to_string).collect();
            tracing::info!("the members are {}", members.join(", "));
        }
        *saved = changed;
        Ok(())
    }

    /// Sends a request to another node, and counts it.
    pub(crate) async fn call(&self, to: &NodeId, request: Request) -> Outcome<Response> {
        let start = Instant::now();
        let response = self.peers.call(to, request).await;
        let failed = !matches!(response, Ok(_) | Err(Failure::Invalid(_)));
        self.metrics.on_request(to, start.elapsed(), failed);
        response
    }

    pub(crate) fn is_recovering(&self) -> bool {
        *self.progress.lock() == Progress::Recovering
    }

    /// Returns how this node is.
    pub(crate) fn status(&self) -> Status {
        let (topology, hints) = (self.topology(), self.hints.lock());
        let now = Clock::system().now();
        let waiting =
            hints.targets().map(|target| (target.clone(), hints.pending(now, target).count()));

        Status {
            keys: self.store.keys(),
            recovering: self.is_recovering(),
            hints: waiting.collect(),
            repairs: self.metrics.repairs.get(),
            commands: self.metrics.commands.get(),
            seconds: self.metrics.seconds.get(),
            failures: self.metrics.failures.get(),
            last_failure: self.metrics.last_failure.lock().clone(),
            time: self.time.now(),
            wrong_clock: self.time.warning(),
            view: topology.members.view.clone(),
            down: topology.nodes.iter().filter(|node| !self.links.is_up(node)).cloned().collect(),
        }
    }
}
