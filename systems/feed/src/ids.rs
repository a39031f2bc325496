//! Ids that become visible in ascending order, and the pagination that relies on this order.
//!
//! A client polls for "everything after the newest id that I have seen" (`min_id`). If each node
//! made its own ids, a slow transaction could commit id 7 after a client has seen id 8, and that
//! client would never get id 7. So the ids of new posts, notifications, likes, and follows come
//! from one row, which a transaction keeps locked until it commits.
//!
//! The price is that these transactions run one at a time from when they take an id until they
//! commit. In return, nodes need no worker ids, and can keep writing while Redis is down.

use std::time::Duration;

use common::client::Client;
use common::db::{DbError, Tx};
use voussoir::breaker::{Bulkhead, BulkheadPermit};
use voussoir::idgen::Layout;

use crate::db;

/// The layout of ids. Like Snowflake ids, they start with a timestamp, so ids that are lost when a
/// backup is restored are not handed out again.
pub(crate) const LAYOUT: Layout = Layout::TWITTER;

common::db::id!(
    /// The position of an item in a list. This is the id of the post, like, or follow that added
    /// the item to the list.
    pub(crate) Cursor
);

/// A page of a list (keyset pagination). The page's bounds are ids rather than offsets, so new
/// items do not shift the page.
///
/// A query returns the items newest first, or oldest first if `is_forward` is set.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub(crate) after: Cursor,
    pub(crate) before: Cursor,
    pub(crate) limit: u16,
    /// Whether the page has the oldest items between the bounds, and not the newest.
    pub(crate) is_forward: bool,
}

/// The queue in which this node's writes wait for the lock on the id sequence. Cloning is cheap.
///
/// Without this queue, a burst of writes would wait inside the database (a lock convoy). There,
/// they would hold connections and other locks, would not be served fairly, and would time out
/// after two seconds.
#[derive(Clone)]
pub(crate) struct IdQueue(Bulkhead);

impl IdQueue {
    pub(crate) fn new() -> Self {
        // Admit two transactions at a time, so that one can run the statements that precede
        // `next_id` while the other waits for the lock. The queue's limits are modeled on the queue
        // for database connections, where these writes would otherwise wait.
        Self(Bulkhead::builder(2).queue(4096, Duration::from_secs(10)).build())
    }

    /// Waits for the current client's turn. Call it before the transaction begins.
    pub(crate) async fn turn(&self) -> Result<Turn, DbError> {
        let permit = self.0.for_key(&Client::current()).acquire_async().await;
        permit.map(|permit| Turn { _permit: permit }).map_err(DbError::Busy)
    }
}

/// A permit from the [`IdQueue`] to take one id.
pub(crate) struct Turn {
    _permit: BulkheadPermit,
}

impl Turn {
    /// Returns a new id. All other transactions that need one wait until `tx` ends, so do slow work
    /// before this call.
    pub(crate) async fn next_id(self, tx: &mut Tx) -> Result<i64, DbError> {
        let ids_per_millisecond = 1 << (LAYOUT.worker_bits() + LAYOUT.sequence_bits());
        db::settings::next_id(tx, LAYOUT.epoch().as_duration(), ids_per_millisecond).await
    }
}
