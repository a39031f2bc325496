//! What a node stores about itself. A change takes effect only when it is durable, so that a node
//! never accepts an older topology again after a crash.

use std::sync::Arc;
use std::time::Duration;

use common::Error;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::{DISK_TIMEOUT, DiskState, Store};
use crate::cluster::Cluster;
use crate::topology::{Members, NodeId, Topology};

/// The error message of a node that is still waiting to form a cluster with the other `--members`.
pub(crate) const NO_CLUSTER: &str = "the node is still waiting for the other --members";

/// The metadata of a data directory or a backup. Times are in milliseconds since 1970.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Metadata {
    pub(crate) node: NodeId,
    pub(crate) cluster: Cluster,
    pub(crate) members: Members,
    /// When the node was last known to be running. In a backup, this is when the backup began.
    pub(crate) ran: u64,
    /// When the node last dropped values without leaving tombstones, either by handing keys over to
    /// other nodes or by starting with a new directory. Its backups from before that time can still
    /// contain those values.
    pub(crate) dropped: u64,
    /// Whether the directory is expected to have all writes that the node has acknowledged. This is
    /// `false` for a backup, and for an empty directory that may be replacing a lost one. It
    /// becomes `true` when the node has recovered.
    pub(crate) is_complete: bool,
    /// In a backup, how long the original node kept tombstones (its `--grace` option). `None` if
    /// this is not a backup.
    pub(crate) backup_grace: Option<Duration>,
}

/// The metadata of a running node, and the topology that follows from it.
pub(crate) struct MetadataStore {
    store: Arc<Store>,
    /// `None` until the node belongs to a cluster.
    current: RwLock<Option<Arc<Metadata>>>,
    topology: RwLock<Arc<Topology>>,
    /// Serializes changes, so that they block at most one thread if the disk hangs.
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl MetadataStore {
    /// Creates the store for a node that has no cluster yet. Until the node belongs to a cluster,
    /// the topology consists of `members`.
    pub(crate) fn new(store: Arc<Store>, members: Members) -> Result<Arc<Self>, Error> {
        let topology = RwLock::new(Arc::new(Topology::new(members)?));
        Ok(Arc::new(Self { store, current: RwLock::default(), topology, turn: Arc::default() }))
    }

    pub(crate) fn get(&self) -> Result<Arc<Metadata>, &'static str> {
        self.current.read().clone().ok_or(NO_CLUSTER)
    }

    pub(crate) fn topology(&self) -> Arc<Topology> {
        Arc::clone(&self.topology.read())
    }

    /// Saves the metadata that this process starts with. Use `update` for later changes.
    pub(crate) async fn init(self: &Arc<Self>, metadata: Metadata) -> Result<(), Error> {
        self.save(metadata, Arc::clone(&self.turn).lock_owned().await).await
    }

    /// Changes the metadata. After an error, the change may still take effect.
    pub(crate) async fn update(
        self: &Arc<Self>,
        change: impl Fn(&mut Metadata),
    ) -> Result<(), Error> {
        let changed = |old: Arc<Metadata>| {
            let mut new = Metadata::clone(&old);
            change(&mut new);
            (new != *old).then_some(new)
        };

        if changed(self.get()?).is_none() {
            return Ok(());
        }

        self.store.disk.health.ensure_usable()?;
        let saved = timeout(DISK_TIMEOUT, async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            let Some(new) = changed(self.get()?) else { return Ok(()) };
            self.save(new, turn).await
        });
        saved.await.map_err(|_| DiskState::Hung.to_string())?
    }

    /// Saves the metadata, and then updates the copy in memory. Both steps run on a blocking
    /// thread, so that canceling the caller cannot leave the copy in memory outdated.
    async fn save(self: &Arc<Self>, new: Metadata, turn: OwnedMutexGuard<()>) -> Result<(), Error> {
        let this = Arc::clone(self);
        let save = move || {
            let _turn = turn;
            let topology = Topology::new(new.members.clone())?;
            this.store.disk.save(&new)?;

            if topology.version != this.topology().version {
                let members: Vec<_> = new.members.present().map(ToString::to_string).collect();
                tracing::info!("the members are {}", members.join(", "));
                *this.topology.write() = Arc::new(topology);
            }
            *this.current.write() = Some(Arc::new(new));
            Ok(())
        };
        tokio::task::spawn_blocking(save).await?
    }
}
