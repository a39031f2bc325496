//! All of the system's SQL, which works on both SQLite and PostgreSQL. The tables are defined in
//! the `migrations` directory. All times come from the database's clock.
//!
//! A function that takes a `Db` is a complete operation. A function that takes a `Tx` is one step
//! in its caller's transaction.

pub(crate) mod blocks;
pub(crate) mod phrases;
pub(crate) mod searches;
pub(crate) mod state;

use std::time::Duration;

use common::db::{Db, DbError, Schema, Sql};

pub(crate) const SCHEMA: Schema = Schema::new("suggest", &[include_str!("../migrations/1.sql")]);

/// The maximum size of a batch, when searches are read or deleted in batches.
pub(crate) const BATCH: u64 = 2_000;

type Result<T> = std::result::Result<T, DbError>;

/// Empties SQLite's write-ahead log, which could otherwise still contain deleted phrases.
pub(crate) async fn truncate_log(db: &Db) -> Result<()> {
    let is_busy = db.one(Sql::per_dialect("pragma wal_checkpoint(truncate)", "select 0")).await?;
    if is_busy {
        tracing::warn!("the database is busy, so deleted phrases stay in its log for now");
    }
    Ok(())
}

/// Returns a handle with a longer timeout, for statements that may visit all searches.
fn bulk(db: &Db) -> Db {
    db.with_timeout(Duration::from_mins(2))
}
