//! All of the system's SQL, which works on both SQLite and PostgreSQL. The tables are defined in
//! the `migrations` directory.
//!
//! A function that takes a `Db` is a complete operation. A function that takes a `Tx` is one step
//! in its caller's transaction.
//!
//! To avoid deadlocks, transactions lock the user first, then the row of the `counter` table, then
//! the video, and then the video's other rows.

pub(crate) mod attempts;
pub(crate) mod comments;
pub(crate) mod likes;
pub(crate) mod subscriptions;
pub(crate) mod uploads;
pub(crate) mod videos;

use common::db::{DbError, Schema, Tx, sql};

use crate::ids::{Position, UserName};

pub(crate) const SCHEMA: Schema = Schema::new("video", &[include_str!("../migrations/1.sql")]);

type Result<T> = std::result::Result<T, DbError>;

/// Serializes the transactions of one user, so that concurrent requests cannot together exceed a
/// per-user limit, such as the quota.
pub(crate) async fn lock_user(tx: &mut Tx, user: &UserName) -> Result<()> {
    tx.lock(&format!("user:{user}")).await
}

/// Increments the counter that orders the videos and their changes, and returns the new value. The
/// counter's row stays locked until the commit, so the values become visible in order.
async fn next_position(tx: &mut Tx) -> Result<Position> {
    tx.one(sql!("update counter set value = value + 1 returning value")).await
}
