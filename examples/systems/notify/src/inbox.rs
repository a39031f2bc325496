//! Design 9: in-app messages are numbered rows, and streams read them only after a change.
//!
//! A stream is a cursor into the table, so a reader misses nothing, and a slow reader needs no buffer. An idle stream
//! costs no query. Two things wake it:
//!
//! * **A hint** after each commit, which reaches the other nodes through Redis. It is fast, but can be lost.
//! * **A sweep** each second, which reads the latest numbers of all watched inboxes with one query. It is the
//!   safety net.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use common::broadcast::{Event, Subscription};
use common::db::{Db, DbError, Tx};
use common::jobs::Attempt;
use common::{Broadcast, Error, Shutdown};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::db;
use crate::delivery::{Channel, Delivery, EventId};
use crate::user::UserName;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The number of messages that a stream reads at a time, and holds while its client does not read.
const PAGE: u32 = 16;

common::db::id!(
    /// The number of a message in the inbox of its user, from 1.
    pub(crate) Seq
);

/// The last message that a reader has had.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub(crate) seq: Seq,
    /// Tells the message from another one with its number, after a failover has lost commits.
    pub(crate) at: i64,
}
common::db::from_row!(Cursor { seq, at });

/// Where a reader starts.
#[derive(Clone, Debug)]
pub(crate) enum Since {
    Beginning,
    Now,
    /// With the newest message.
    Latest,
    /// In milliseconds since 1970.
    Time(i64),
    After(EventId),
}

pub(crate) struct Inboxes {
    db: Db,
    hints: Broadcast<UserName>,
    watched: Mutex<HashMap<UserName, watch::Sender<Signal>>>,
}

/// What this node has heard about an inbox.
#[derive(Clone, Copy, Default)]
struct Signal {
    hints: u64,
    /// The latest number, as of the last sweep.
    swept: Option<Seq>,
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

    /// Returns the number for a message that `tx` stores, and wakes the streams after the commit.
    pub(crate) async fn next_seq(&self, tx: &mut Tx, user: &UserName) -> Result<Seq, DbError> {
        let seq = db::inbox::next_seq(tx, user).await?;

        let hints = self.hints.clone();
        let user = user.clone();
        tx.after_commit(move || hints.send(user));
        Ok(seq)
    }

    /// Adds a delivery that has waited in a queue, such as a digest.
    pub(crate) async fn add(&self, attempt: &Attempt, delivery: &Delivery) -> Result<(), DbError> {
        let mut tx = self.db.begin().await?;
        attempt.finish(&mut tx).await?;

        let seq = self.next_seq(&mut tx, &delivery.recipient).await?;
        db::inbox::add(&mut tx, &delivery.id, seq).await?;
        tx.commit().await
    }

    pub(crate) async fn reader(&self, user: UserName, since: &Since) -> Result<Reader, DbError> {
        // Watch first and read then, so that no message falls between the two.
        let signal = self.watched.lock().entry(user.clone()).or_default().subscribe();
        let seen_hints = signal.borrow().hints;

        let db = &self.db;
        let cursor = match since {
            Since::Beginning => None,
            Since::Now => db::inbox::newest(db, &user, 0).await?,
            Since::Latest => db::inbox::newest(db, &user, 1).await?,
            Since::Time(time) => db::inbox::before(db, &user, *time).await?,
            Since::After(event) => match db::inbox::find(db, &event.on(Channel::App)).await? {
                Some((owner, cursor)) if owner == user => Some(cursor),
                // One stream can follow several inboxes.
                Some((_, other)) => db::inbox::before(db, &user, other.at).await?,
                // After a backup was restored, the id can be unknown. Repeats are better than gaps.
                None => None,
            },
        };
        Ok(Reader { db: db.clone(), user, cursor, signal, seen_hints })
    }

    async fn follow_hints(self: Arc<Self>, mut hints: Subscription<UserName>) {
        loop {
            match hints.next().await {
                Event::Local(user) | Event::Remote { hint: user, .. } => {
                    if let Some(signal) = self.watched.lock().get(&user) {
                        signal.send_modify(|signal| signal.hints += 1);
                    }
                }
                // The next sweep finds what was lost. Waking all streams would cause a query for each of them.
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
        for (user, seq) in latest {
            if let Some(signal) = watched.get(&user) {
                signal.send_if_modified(|signal| signal.swept.replace(seq) != Some(seq));
            }
        }
        Ok(())
    }
}

/// Reads the messages of one inbox in their order.
pub(crate) struct Reader {
    db: Db,
    user: UserName,
    /// `None` is before the first message.
    cursor: Option<Cursor>,
    signal: watch::Receiver<Signal>,
    seen_hints: u64,
}

impl Reader {
    /// Returns the next messages, and whether more may be stored already.
    pub(crate) async fn read(&mut self) -> Result<(Vec<Delivery>, bool), DbError> {
        let from = self.cursor.map_or(Seq(1), |cursor| cursor.seq);
        let rows = db::inbox::page(&self.db, &self.user, from, PAGE).await?;
        let has_more = rows.len() == PAGE as usize;
        let mut rows = rows.into_iter();

        // The page starts with the last message again. If that is gone, new messages may have its number or a lower one.
        if let Some(cursor) = self.cursor
            && rows.next().is_none_or(|(first, _)| first != cursor)
        {
            self.cursor = db::inbox::before(&self.db, &self.user, cursor.at + 1).await?;
            return Ok((Vec::new(), true));
        }

        let mut messages = Vec::new();
        for (cursor, delivery) in rows {
            self.cursor = Some(cursor);
            messages.push(delivery);
        }
        Ok((messages, has_more))
    }

    /// Waits until there may be a new message.
    pub(crate) async fn changed(&mut self) {
        // The last sweep may only be old. But if a failover has taken numbers back, the inbox can reach the swept number
        // again, and then no sweep reports a change.
        if self.differs_from(self.signal.borrow().swept) {
            let signaled = tokio::time::timeout(3 * SWEEP_INTERVAL, self.signaled()).await;
            if signaled.is_ok() || self.differs_from(self.signal.borrow().swept) {
                return;
            }
        }
        self.signaled().await;
    }

    async fn signaled(&mut self) {
        // The sender lives as long as it has receivers.
        while self.signal.changed().await.is_ok() {
            let Signal { hints, swept } = *self.signal.borrow_and_update();

            if hints != self.seen_hints || self.differs_from(swept) {
                self.seen_hints = hints;
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    fn differs_from(&self, swept: Option<Seq>) -> bool {
        let own = self.cursor.map_or(Seq(0), |cursor| cursor.seq);
        swept.is_some_and(|latest| latest != own)
    }
}
