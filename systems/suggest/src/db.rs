//! All SQL of the system, for SQLite and PostgreSQL alike. The tables are in the directory `migrations`. All times come
//! from the clock of the database.
//!
//! A function that takes a `Db` is complete by itself. One that takes a `Tx` is a step of its caller's transaction.

pub(crate) mod blocks;
pub(crate) mod phrases;
pub(crate) mod searches;
pub(crate) mod state;

use std::time::Duration;

use common::db::{Db, DbError, Schema, Sql};

pub(crate) const SCHEMA: Schema = Schema::new("suggest", &[include_str!("../migrations/1.sql")]);

/// The maximum number of searches that one statement returns or deletes.
pub(crate) const BATCH: u64 = 2_000;

type Result<T> = std::result::Result<T, DbError>;

/// Empties the write-ahead log of SQLite, which still contains deleted phrases.
pub(crate) async fn truncate_log(db: &Db) -> Result<()> {
    let is_busy = db.one(Sql::per_dialect("pragma wal_checkpoint(truncate)", "select 0")).await?;
    if is_busy {
        tracing::warn!("the database is busy, so deleted phrases stay in its log for now");
    }
    Ok(())
}

/// Returns the database for statements that may visit all searches.
fn bulk(db: &Db) -> Db {
    db.with_timeout(Duration::from_mins(2))
}
