//! Ids that become visible in ascending order, and the pages that rely on that.
//!
//! A client polls for "everything after the newest id that I have seen" (`min_id`). If each node made its own ids, a
//! slow transaction could commit id 7 after a client has seen id 8, and that client would never get id 7. So all ids
//! come from one row, which a transaction keeps locked until it commits. This covers every list: posts, notifications,
//! likes, and followers.
//!
//! The price is that the ends of all transactions run one after another. In return, nodes need no worker numbers, and
//! can write while Redis is down.

use common::db::{DbError, Tx};
use voussoir::idgen::Layout;

use crate::db;

/// Ids start with the time, like Snowflake ids. So a restored backup does not repeat the ids that it has lost.
pub(crate) const LAYOUT: Layout = Layout::TWITTER;

common::db::id!(
    /// The position of an item in a list: the id of the post, like, or follow that has put it there.
    pub(crate) Cursor
);

/// A page of a list (keyset pagination). Its bounds are ids and not offsets, so new items do not shift it.
///
/// A query returns its items in the order of reading: the newest first, or the oldest first if it reads forward.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub(crate) after: Cursor,
    pub(crate) before: Cursor,
    pub(crate) limit: u16,
    /// Whether the page has the oldest items between the bounds, and not the newest.
    pub(crate) is_forward: bool,
}

/// Returns a new id. All other transactions that need one wait until `tx` ends, so do slow work before this call.
pub(crate) async fn next(tx: &mut Tx) -> Result<i64, DbError> {
    let ids_per_millisecond = 1 << (LAYOUT.worker_bits() + LAYOUT.sequence_bits());
    db::settings::next_id(tx, LAYOUT.epoch().as_duration(), ids_per_millisecond).await
}
