//! Fan-out on read: a message is stored once, and each node tells the sockets of the members that
//! there is more to read.
//!
//! A node keeps one snapshot of each conversation that its sockets follow. So a message to 500
//! members costs each node one query for the new sequence number, and not 500.
//!
//! Snapshots are only ever updated from the database. A hint just says which conversation to check,
//! and it may never arrive, because Redis can lose it, or a node can crash between its commit and
//! its hint. So every second, each node also compares the snapshots that are in use with the
//! database.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use common::db::{Db, DbError};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::db::conversations::{self, Change, Head};
use crate::db::members::{self, Members, Membership};
use crate::failover::Failover;
use crate::hint::{Hint, Hints};
use crate::ids::ConversationId;
use crate::presence::Presence;

const POLL: Duration = Duration::from_secs(1);

/// How long a snapshot is kept after its last subscription ends, so that a client can reconnect
/// without the members being loaded again.
const LINGER: Duration = Duration::from_secs(10);

/// The number of conversations whose members we read in one query. Each may have 500 members.
const PER_QUERY: usize = 16;

#[derive(Clone)]
pub(crate) struct Snapshot {
    pub(crate) head: Head,
    /// The conversation's members. We query them after `head`, so that a removed member never gets
    /// a message that was written after the removal.
    pub(crate) members: Arc<Members>,
}

pub(crate) type SharedSnapshot = Arc<Mutex<Snapshot>>;

pub(crate) struct Fanout {
    db: Db,
    hints: Hints,
    presence: Arc<Presence>,
    failover: Arc<Failover>,
    followed: Mutex<HashMap<ConversationId, Followed>>,
    stale: Mutex<HashSet<ConversationId>>,
    marked: Notify,
}

struct Followed {
    snapshot: SharedSnapshot,
    used_at: Instant,
}

impl Fanout {
    pub(crate) fn new(
        db: &Db,
        hints: &Hints,
        presence: &Arc<Presence>,
        failover: &Arc<Failover>,
    ) -> Self {
        Self {
            db: db.clone(),
            hints: hints.clone(),
            presence: Arc::clone(presence),
            failover: Arc::clone(failover),
            followed: Mutex::default(),
            stale: Mutex::default(),
            marked: Notify::new(),
        }
    }

    /// Returns a snapshot of each conversation in `memberships`. A snapshot is kept up to date
    /// until it is dropped.
    ///
    /// Missing snapshots are loaded in the subscriber's task, not in the background. The queries
    /// therefore use the subscriber's share of the database, and do not delay other users'
    /// messages.
    pub(crate) async fn follow(
        &self,
        memberships: &[Membership],
    ) -> Result<Vec<SharedSnapshot>, DbError> {
        let mut snapshots = Vec::new();
        for chunk in memberships.chunks(PER_QUERY) {
            let known: Vec<_> = chunk.iter().map(|it| (it, self.snapshot(&it.id))).collect();
            let missing = known.iter().filter(|(_, snapshot)| snapshot.is_none());
            let missing: Vec<_> = missing.map(|(membership, _)| &membership.id).collect();
            let mut members = members::of_each(&self.db, &missing).await?;

            for (Membership { id, head, .. }, snapshot) in known {
                snapshots.push(snapshot.unwrap_or_else(|| {
                    let members = Arc::new(members.remove(id).unwrap_or_default());
                    self.add(id, Snapshot { head: *head, members })
                }));
                // A hint about a change is ignored if its conversation has no snapshot, so we may
                // have missed a change while loading. Refresh the new snapshot to catch up.
                self.mark_stale(id);
            }
        }

        Ok(snapshots)
    }

    /// Tells this node and all others that a change to the conversation was committed.
    pub(crate) fn changed(&self, id: &ConversationId) {
        self.mark_stale(id);
        self.hints.send(Hint::Changed(id.clone()));
    }

    pub(crate) fn mark_stale(&self, id: &ConversationId) {
        if self.followed.lock().contains_key(id) {
            self.stale.lock().insert(id.clone());
            self.marked.notify_one();
        }
    }

    /// Forgets all snapshots. Sockets that still hold one get no more updates, and have to be
    /// closed.
    pub(crate) fn clear(&self) {
        self.followed.lock().clear();
    }

    /// Keeps the snapshots current. Never returns.
    pub(crate) async fn run(&self) {
        let report = |result: Result<(), DbError>| {
            if let Err(error) = result {
                tracing::warn!(%error, "cannot look for new messages");
            }
        };

        let refresh = async {
            loop {
                self.marked.notified().await;
                report(self.refresh().await);
            }
        };
        let poll = async {
            loop {
                sleep(POLL).await;
                report(self.poll().await);
            }
        };
        tokio::join!(refresh, poll);
    }

    /// Refreshes all stale snapshots in one batch. Only one refresh runs at a time, so an older
    /// result can never overwrite a newer one.
    async fn refresh(&self) -> Result<(), DbError> {
        let stale = std::mem::take(&mut *self.stale.lock());
        let snapshots: HashMap<_, _> =
            stale.iter().filter_map(|id| Some((id, self.snapshot(id)?))).collect();
        let known: Vec<_> =
            snapshots.iter().map(|(&id, it)| (id.clone(), it.lock().head)).collect();

        let mut with_new_members = Vec::new();
        for Change { id, head } in conversations::changes(&self.db, &known).await? {
            let Some(snapshot) = snapshots.get(&id) else { continue };
            let old = snapshot.lock().clone();

            if head.last_seq < old.head.last_seq || head.members_version < old.head.members_version
            {
                // A counter has gone backward, so the database has lost commits. `report_loss`
                // causes all snapshots to be discarded. If our snapshot is already gone, the loss
                // was handled while our query ran, so do not report the loss again.
                if self.snapshot(&id).is_some_and(|current| Arc::ptr_eq(&current, snapshot)) {
                    self.failover.report_loss();
                }
            } else if head.members_version == old.head.members_version {
                self.replace(snapshot, Snapshot { head, ..old });
            } else {
                with_new_members.push((id, head, Arc::clone(snapshot)));
            }
        }

        for chunk in with_new_members.chunks(PER_QUERY) {
            let ids: Vec<_> = chunk.iter().map(|(id, ..)| id).collect();
            let mut members = members::of_each(&self.db, &ids).await?;
            for (id, head, snapshot) in chunk {
                let members = Arc::new(members.remove(id).unwrap_or_default());
                self.replace(snapshot, Snapshot { head: *head, members });
            }
        }

        Ok(())
    }

    /// Checks the database for changes that this node has missed, because a hint was lost or a
    /// refresh failed. Also drops the snapshots that nobody needs.
    async fn poll(&self) -> Result<(), DbError> {
        let now = Instant::now();
        let mut known = Vec::new();
        self.followed.lock().retain(|id, followed| {
            if Arc::strong_count(&followed.snapshot) > 1 {
                followed.used_at = now;
                known.push((id.clone(), followed.snapshot.lock().head));
            }
            now - followed.used_at < LINGER
        });

        for change in conversations::changes(&self.db, &known).await? {
            self.mark_stale(&change.id);
        }

        Ok(())
    }

    fn snapshot(&self, id: &ConversationId) -> Option<SharedSnapshot> {
        self.followed.lock().get(id).map(|followed| Arc::clone(&followed.snapshot))
    }

    /// Stores a snapshot and returns it. If another subscriber has stored one in the meantime,
    /// returns that one instead.
    fn add(&self, id: &ConversationId, snapshot: Snapshot) -> SharedSnapshot {
        let new = Followed { snapshot: Arc::new(Mutex::new(snapshot)), used_at: Instant::now() };
        Arc::clone(&self.followed.lock().entry(id.clone()).or_insert(new).snapshot)
    }

    fn replace(&self, snapshot: &SharedSnapshot, new: Snapshot) {
        let members = Arc::clone(&new.members);
        let old = std::mem::replace(&mut *snapshot.lock(), new);

        let removed = old.members.keys().filter(|user| !members.contains_key(user));
        self.presence.wake(members.keys().chain(removed));
    }
}
