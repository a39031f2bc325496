//! Reads one or more inboxes in an order that never changes, so that a single message id is enough
//! for a client to resume.
//!
//! Messages are ordered by sequence number, and then by user. Within one inbox, a row lock makes
//! the numbers visible in that order. But Bob's message 7 can commit after Ada's message 8, and a
//! client that resumed after 8 would never get it. So a reader of several inboxes first
//! [closes](db::inbox::close) them up to a number, and reads only that far (a closed timestamp).
//! This needs no lock that all writers share, and a reader of a single inbox skips the step.

use common::db::{Db, DbError};
use common::disk;
use futures_util::future::select_all;
use tokio::sync::watch;

use super::{Cursor, Seq, Signal};
use crate::db;
use crate::delivery::Delivery;
use crate::user::UserName;

/// The maximum number of messages that a stream reads from an inbox at a time. The stream keeps
/// them in memory until its client reads them.
const PAGE: u32 = 16;

pub(crate) struct Reader {
    db: Db,
    /// The position in each inbox, sorted by user.
    places: Vec<Place>,
}

impl Reader {
    pub(super) fn new(db: Db, places: Vec<Place>) -> Self {
        Self { db, places }
    }

    /// Returns the next messages, and whether there may be more to read right away.
    pub(crate) async fn read(&mut self) -> Result<(Vec<Delivery>, bool), DbError> {
        let closed = (self.close().await?, usize::MAX);

        let mut end = closed;
        let mut rows = Vec::new();
        for (index, place) in self.places.iter_mut().enumerate() {
            let Some(page) = place.next_page(&self.db).await? else {
                return Ok((Vec::new(), true));
            };
            // If this page is full, its inbox may have more messages, which could sort before
            // messages that we have read from other inboxes. So return nothing beyond this page's
            // last message, from any inbox.
            if let Some((last, _)) = page.messages.last().filter(|_| page.is_full) {
                end = end.min((last.seq, index));
            }
            rows.extend(page.messages.into_iter().map(|(cursor, it)| (cursor, index, it)));
        }

        rows.retain(|(cursor, index, _)| (cursor.seq, *index) <= end);
        rows.sort_by_key(|(cursor, index, _)| (cursor.seq, *index));

        let mut messages = Vec::new();
        for (cursor, index, delivery) in rows {
            self.places[index].cursor = Some(cursor);
            messages.push(delivery);
        }

        Ok((messages, end < closed))
    }

    /// Waits until there may be a new message.
    pub(crate) async fn changed(&mut self) {
        select_all(self.places.iter_mut().map(|place| Box::pin(place.changed()))).await;
    }

    /// Returns the sequence number up to which it is safe to read, because no earlier message can
    /// still appear.
    async fn close(&self) -> Result<Seq, DbError> {
        if self.places.len() == 1 {
            return Ok(Seq(i64::MAX));
        }

        // Let this write use the disk space that is reserved for emergencies. The write takes no
        // lasting space, and reading must keep working when the disk is full.
        let users = self.places.iter().map(|place| &place.user).collect();
        disk::with_reserve(db::inbox::close(&self.db, &users)).await
    }
}

/// The position of a reader in one inbox.
pub(super) struct Place {
    user: UserName,
    /// The last message that was read, or `None` before the first message.
    cursor: Option<Cursor>,
    signal: watch::Receiver<Signal>,
    seen_hints: u64,
}

struct Page {
    messages: Vec<(Cursor, Delivery)>,
    is_full: bool,
}

impl Place {
    pub(super) fn new(
        user: UserName,
        cursor: Option<Cursor>,
        signal: watch::Receiver<Signal>,
    ) -> Self {
        let seen_hints = signal.borrow().hints;
        Self { user, cursor, signal, seen_hints }
    }

    /// Returns the messages after the cursor. If a failover has lost the cursor's message, moves
    /// the cursor back and returns `None`.
    async fn next_page(&mut self, db: &Db) -> Result<Option<Page>, DbError> {
        let from = self.cursor.map_or(Seq(1), |cursor| cursor.seq);
        let rows = db::inbox::page(db, &self.user, from, PAGE).await?;
        let is_full = rows.len() == PAGE as usize;
        let mut rows = rows.into_iter();

        // The page should start with the message that the cursor points to. If a database failover
        // has lost that message, new messages may have the same or a lower sequence number, so find
        // the position again by timestamp.
        if let Some(cursor) = self.cursor
            && rows.next().is_none_or(|(first, _)| first != cursor)
        {
            self.cursor = db::inbox::before(db, &self.user, cursor.at + 1).await?;
            return Ok(None);
        }

        Ok(Some(Page { messages: rows.collect(), is_full }))
    }

    async fn changed(&mut self) {
        // This wait never fails, because the sender is kept as long as it has receivers.
        while self.signal.changed().await.is_ok() {
            let Signal { hints, swept } = *self.signal.borrow_and_update();

            if hints != self.seen_hints || swept != self.cursor {
                self.seen_hints = hints;
                return;
            }
        }
        std::future::pending::<()>().await;
    }
}
