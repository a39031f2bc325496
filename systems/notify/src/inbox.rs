//! In-app messages are numbered rows, and streams read them only after a change.
//!
//! A stream is a cursor into the table, so a reader misses nothing, and a slow reader needs no
//! buffer. An idle stream does not poll the table itself. Two things wake it:
//!
//! * **A hint** after each commit, which reaches the other nodes through Redis. It is fast, but can
//!   be lost.
//! * **A sweep** every second, which reads the latest message of all watched inboxes with one
//!   query. It is the safety net.

mod reader;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use common::broadcast::{Event, Subscription};
use common::db::{Db, DbError, Tx};
use common::jobs::Attempt;
use common::{Broadcast, Error, Shutdown};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::reader::Place;
pub(crate) use self::reader::Reader;
use crate::db;
use crate::delivery::{Channel, Delivery, EventId};
use crate::user::UserName;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

common::db::id!(
    /// The sequence number of a message in its user's inbox. It is the database's time in
    /// milliseconds, or higher if that is needed to keep the numbers increasing (a hybrid logical
    /// clock). It can therefore also order the messages of different users.
    pub(crate) Seq
);

/// The last message that a reader has received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) seq: Seq,
    /// The message's timestamp. It distinguishes the message from another one that got the same
    /// number after a failover lost commits.
    pub(crate) at: i64,
}
common::db::from_row!(Cursor { seq, at });

/// Where a reader starts.
#[derive(Clone, Debug)]
pub(crate) enum Since {
    Beginning,
    Now,
    /// Starts with the newest existing message.
    Latest,
    /// Starts at this time, in milliseconds since the Unix epoch.
    Time(i64),
    After(EventId),
}

pub(crate) struct Inboxes {
    db: Db,
    hints: Broadcast<UserName>,
    watched: Mutex<HashMap<UserName, watch::Sender<Signal>>>,
}

/// What this node knows about changes to an inbox. Updating this value wakes the inbox's readers.
#[derive(Clone, Copy, Default)]
struct Signal {
    hints: u64,
    /// The inbox's latest message, as of the last run of `Inboxes::sweep`. The sequence number
    /// alone would not be enough, because if a failover loses messages, an inbox can reach the same
    /// number again between two sweeps.
    swept: Option<Cursor>,
}

impl Inboxes {
    pub(crate) fn start(
        db: &Db,
        redis: Option<&str>,
        shutdown: &Shutdown,
    ) -> Result<Arc<Self>, Error> {
        let inboxes = Arc::new(Self {
            db: db.clone(),
            hints: Broadcast::open(redis, &format!("notify:{}", db.identity().id), shutdown)?,
            watched: Mutex::default(),
        });

        shutdown.spawn(Arc::clone(&inboxes).follow_hints(inboxes.hints.subscribe()));
        shutdown.spawn(Arc::clone(&inboxes).keep_sweeping());
        Ok(inboxes)
    }

    /// Returns the sequence number for a message that `tx` stores, and arranges to wake the user's
    /// streams after the commit.
    pub(crate) async fn next_seq(&self, tx: &mut Tx, user: &UserName) -> Result<Seq, DbError> {
        let seq = db::inbox::next_seq(tx, user).await?;

        let hints = self.hints.clone();
        let user = user.clone();
        tx.after_commit(move || hints.send(user));
        Ok(seq)
    }

    /// Adds a delivery that has waited in a job queue, such as a digest, to its recipient's inbox.
    pub(crate) async fn add(&self, attempt: &Attempt, delivery: &Delivery) -> Result<(), DbError> {
        let mut tx = self.db.begin().await?;
        attempt.finish(&mut tx).await?;

        let seq = self.next_seq(&mut tx, &delivery.recipient).await?;
        db::inbox::add(&mut tx, &delivery.id, seq).await?;
        tx.commit().await
    }

    pub(crate) async fn reader(
        &self,
        users: BTreeSet<UserName>,
        since: &Since,
    ) -> Result<Reader, DbError> {
        let mut places = Vec::new();
        for user in users {
            // Subscribe before reading, so that no message falls between the two.
            let signal = self.watched.lock().entry(user.clone()).or_default().subscribe();
            let cursor = self.start_of(&user, since).await?;
            places.push(Place::new(user, cursor, signal));
        }

        Ok(Reader::new(self.db.clone(), places))
    }

    /// Returns the last message that a new reader should skip, or `None` if it starts at the
    /// beginning.
    async fn start_of(&self, user: &UserName, since: &Since) -> Result<Option<Cursor>, DbError> {
        let db = &self.db;
        match since {
            Since::Beginning => Ok(None),
            Since::Now => db::inbox::newest(db, user, 0).await,
            Since::Latest => db::inbox::newest(db, user, 1).await,
            Since::Time(time) => db::inbox::before(db, user, *time).await,
            Since::After(event) => match db::inbox::find(db, &event.on(Channel::App)).await? {
                // `owner` is the recipient of the client's last message. Messages with the same
                // `seq` are ordered by user name, so the client has seen `seq` only for users whose
                // names sort at or before `owner`.
                Some((owner, seq)) if *user <= owner => db::inbox::up_to(db, user, seq).await,
                Some((_, seq)) => db::inbox::up_to(db, user, Seq(seq.0 - 1)).await,
                // The id can be unknown after a backup was restored. Start from the beginning,
                // because duplicates are better than gaps.
                None => Ok(None),
            },
        }
    }

    async fn follow_hints(self: Arc<Self>, mut hints: Subscription<UserName>) {
        loop {
            match hints.next().await {
                Event::Local(user) | Event::Remote { hint: user, .. } => {
                    if let Some(signal) = self.watched.lock().get(&user) {
                        signal.send_modify(|signal| signal.hints += 1);
                    }
                }
                // Some notifications of new messages (hints) were lost. Do nothing, because the
                // next `Inboxes::sweep` finds those messages. Waking all streams instead would
                // cause one query per stream.
                Event::Lost => {}
            }
        }
    }

    async fn keep_sweeping(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            if let Err(error) = self.sweep().await {
                tracing::warn!(%error, "cannot look for new in-app messages");
            }
        }
    }

    async fn sweep(&self) -> Result<(), DbError> {
        let users: Vec<_> = {
            let mut watched = self.watched.lock();
            watched.retain(|_, signal| !signal.is_closed());
            watched.keys().cloned().collect()
        };
        if users.is_empty() {
            return Ok(());
        }

        let latest = db::inbox::latest(&self.db, &users).await?;
        let watched = self.watched.lock();
        for user in &users {
            let Some(signal) = watched.get(user) else { continue };
            let latest = latest.get(user).copied();
            signal
                .send_if_modified(|signal| std::mem::replace(&mut signal.swept, latest) != latest);
        }

        Ok(())
    }
}
