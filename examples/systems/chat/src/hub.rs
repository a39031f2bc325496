//! Keeps a snapshot of each conversation that a socket of this node has subscribed to.
//!
//! Only the database changes a snapshot. A hint just says where to look first: Redis can lose it, and a node
//! can die between its commit and its hint. So the hub also looks at all its conversations each second.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use common::{Error, Store};
use futures_util::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::id::Id;
use crate::peers::{News, Peers};
use crate::presence::Presence;
use crate::tables::conversations;
use crate::tables::members::{self, Members};

const POLL: Duration = Duration::from_secs(1);

/// A connection to the database that hangs must not stop all conversations forever.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) last_seq: i64,
    pub(crate) members_version: i64,
    /// At least as new as `last_seq`, so nobody gets a message that was written after their removal.
    pub(crate) members: Arc<Members>,
}

pub(crate) type SharedSnapshot = Arc<Mutex<Snapshot>>;

pub(crate) struct Hub {
    store: Store,
    peers: Peers,
    presence: Arc<Presence>,
    snapshots: Mutex<HashMap<Id, Weak<Mutex<Snapshot>>>>,
    stale: Mutex<HashSet<Id>>,
    marked: Notify,
}

impl Hub {
    pub(crate) fn new(store: Store, peers: Peers, presence: Arc<Presence>) -> Self {
        Self {
            store,
            peers,
            presence,
            snapshots: Mutex::default(),
            stale: Mutex::default(),
            marked: Notify::new(),
        }
    }

    /// Returns a snapshot that the hub refreshes until it is dropped. It may start without members.
    pub(crate) fn watch(&self, id: &Id) -> SharedSnapshot {
        let mut snapshots = self.snapshots.lock();
        let snapshot = snapshots.get(id).and_then(Weak::upgrade).unwrap_or_else(|| {
            Arc::new(Mutex::new(Snapshot {
                last_seq: 0,
                members_version: -1,
                members: Arc::default(),
            }))
        });
        snapshots.insert(id.clone(), Arc::downgrade(&snapshot));
        drop(snapshots);
        self.mark_stale(id.clone());
        snapshot
    }

    /// Tells all nodes about a write.
    pub(crate) fn changed(&self, id: &Id) {
        self.mark_stale(id.clone());
        self.peers.send(News::Changed(id.clone()));
    }

    pub(crate) fn mark_stale(&self, id: Id) {
        if self.snapshots.lock().contains_key(&id) {
            self.stale.lock().insert(id);
            self.marked.notify_one();
        }
    }

    /// Refreshes stale snapshots. Nothing else changes them, so they never go back.
    pub(crate) async fn follow(&self) {
        loop {
            self.marked.notified().await;
            let stale = std::mem::take(&mut *self.stale.lock());
            attempt(async {
                let changes = stream::iter(self.changes(stale).await?).map(Ok);
                changes.try_for_each_concurrent(4, |change| self.refresh(change)).await
            })
            .await;
        }
    }

    /// Finds the changes whose hint was lost or whose refresh failed.
    pub(crate) async fn poll(&self) {
        loop {
            sleep(POLL).await;
            self.snapshots.lock().retain(|_, snapshot| snapshot.strong_count() > 0);
            let all = self.snapshots.lock().keys().cloned().collect();
            attempt(async {
                for (id, ..) in self.changes(all).await? {
                    self.mark_stale(id);
                }
                Ok(())
            })
            .await;
        }
    }

    async fn changes(&self, among: HashSet<Id>) -> Result<Vec<(Id, i64, i64)>, Error> {
        let sum = |snapshot: &Snapshot| snapshot.last_seq + snapshot.members_version;
        let sums: Vec<_> =
            among.iter().filter_map(|id| Some((id, sum(&self.get(id)?.lock())))).collect();
        if sums.is_empty() {
            Ok(Vec::new())
        } else {
            conversations::changed(&self.store, sums).await
        }
    }

    async fn refresh(&self, (id, last_seq, members_version): (Id, i64, i64)) -> Result<(), Error> {
        let Some(snapshot) = self.get(&id) else { return Ok(()) };
        let old = snapshot.lock().clone();
        let members = if old.members_version == members_version {
            Arc::clone(&old.members)
        } else {
            Arc::new(members::all(&self.store, &id).await?)
        };
        *snapshot.lock() = Snapshot { last_seq, members_version, members: Arc::clone(&members) };
        let removed = old.members.keys().filter(|person| !members.contains_key(*person));
        self.presence.wake(members.keys().chain(removed));
        Ok(())
    }

    fn get(&self, id: &Id) -> Option<SharedSnapshot> {
        self.snapshots.lock().get(id)?.upgrade()
    }
}

async fn attempt(work: impl Future<Output = Result<(), Error>>) {
    if let Err(error) = timeout(TIMEOUT, work).await.unwrap_or_else(|late| Err(late.into())) {
        tracing::warn!(%error, "cannot look for new messages");
    }
}
