//! All SQL of the system, for SQLite and PostgreSQL alike. The tables are in the directory `migrations`.
//!
//! A function that takes a `Db` is complete by itself. One that takes a `Tx` is a step of its caller's transaction.
//!
//! To avoid deadlocks, transactions take their locks in this order: the user, the counter, the video, its other rows.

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

/// Makes the transactions of one user wait for each other, so that they cannot exceed a limit together.
pub(crate) async fn lock_user(tx: &mut Tx, user: &UserName) -> Result<()> {
    tx.lock(&format!("user:{user}")).await
}

/// Returns the next value of the counter. Its row stays locked, so readers see the values in their order.
async fn next_position(tx: &mut Tx) -> Result<Position> {
    tx.one(sql!("update counter set value = value + 1 returning value")).await
}
