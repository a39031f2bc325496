//! A transaction on the tree of one person, and the quota.

use common::Store;
use common::db::Tx;
use common::store::Statement;
use futures_util::future::BoxFuture;
use serde::Serialize;
use sqlx::any::AnyRow;
use sqlx::{AssertSqlSafe, FromRow};
use voussoir::breaker::BulkheadPermit;

use crate::error::{Error, Result};
use crate::options::Options;
use crate::path::FilePath;

/// The bytes that each version, each part, and each chunk count toward the quota. Without this fee, empty files
/// could fill the database.
pub(super) const ROW: i64 = 512;

/// The tables and their indexes store a path seven times, so a version pays [`ROW`] again for each 64 bytes of it.
pub(super) const PATH_STEP: i64 = 64;

pub(super) fn version_fee(path: &FilePath) -> i64 {
    ROW * (1 + length(path.as_str()) / PATH_STEP)
}

pub(super) fn length(text: &str) -> i64 {
    (text.len() as u64).cast_signed()
}

/// Selects the path `$2` and everything below it. `0` is the character after `/`.
pub(super) const SUBTREE: &str =
    "owner = $1 and path >= $2 and path < $2 || '0' and (path = $2 or path > $2 || '/')";

/// The options that writes need, in bytes and milliseconds.
#[derive(Clone, Copy)]
pub(crate) struct Terms {
    pub(crate) quota: i64,
    pub(super) keep_uploads: i64,
    pub(super) keep_purged: i64,
}

impl From<&Options> for Terms {
    fn from(options: &Options) -> Self {
        Self {
            quota: options.quota.cast_signed(),
            keep_uploads: common::time::millis(options.keep_uploads),
            keep_purged: common::time::millis(options.keep_purged),
        }
    }
}

/// The row of an owner. `schema.sql` describes the columns.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub(crate) seq: i64,
    pub(crate) floor: i64,
    pub(super) used: i64,
}

pub(crate) struct Write<'c> {
    connection: &'c mut Tx,
    pub(super) owner: String,
    pub(super) terms: Terms,
    pub(super) counters: Counters,
    /// The time of the database, so that one node with a wrong clock deletes nothing too early.
    pub(crate) now: i64,
}

/// Runs `change` in a transaction. Returns its result, and whether it has added a version.
///
/// The transaction holds the permit, because it goes on if the client disconnects.
pub(crate) async fn run<T: Send + 'static>(
    store: &Store,
    owner: String,
    terms: Terms,
    permit: BulkheadPermit,
    change: impl for<'w> FnOnce(&'w mut Write<'_>) -> BoxFuture<'w, Result<T>> + Send + 'static,
) -> Result<(T, bool)> {
    let lock = format!(
        "insert into owners(owner) values ($1) on conflict(owner) do update set seq = owners.seq \
         returning seq, floor, used, {}",
        store.now_sql()
    );
    let done = store.try_write(move |connection| {
        Box::pin(async move {
            let _permit = permit;
            let row = query(&lock, &owner).fetch_one(&mut *connection).await?;
            let (seq, floor, used, now) = FromRow::from_row(&row)?;
            let before = Counters { seq, floor, used };
            let mut write = Write { connection, owner, terms, counters: before, now };
            let value = change(&mut write).await?;
            write.store_counters(before).await?;
            Ok((value, write.counters.seq != seq))
        })
    });
    done.await
}

impl Write<'_> {
    /// Creates a statement whose parameter `$1` is the owner.
    pub(super) fn query(&self, sql: &str) -> Statement {
        query(sql, &self.owner)
    }

    /// Returns the number of rows that the statement has changed.
    pub(super) async fn execute(&mut self, statement: Statement) -> Result<i64> {
        Ok(statement.execute(&mut *self.connection).await?.rows_affected().cast_signed())
    }

    pub(super) async fn rows<T: Row>(&mut self, statement: Statement) -> Result<Vec<T>> {
        decode(&statement.fetch_all(&mut *self.connection).await?)
    }

    pub(super) fn pick<T>(&self, sqlite: T, postgres: T) -> T {
        self.connection.pick(sqlite, postgres)
    }

    /// Returns the end of a condition: a column has one of the values of `$2`, which is a [`list`].
    pub(super) fn in_list(&self) -> &'static str {
        self.pick(
            "in (select value from json_each($2))",
            "= any(array(select json_array_elements_text(cast($2 as json))))",
        )
    }

    /// Adds bytes to the account of the owner, and fails if they exceed the quota.
    pub(super) async fn charge(&mut self, bytes: i64) -> Result<()> {
        if bytes >= 0 {
            self.check_quota(bytes).await?;
        }
        self.counters.used += bytes;
        Ok(())
    }

    /// Fails if these additional bytes would exceed the quota.
    pub(super) async fn check_quota(&mut self, bytes: i64) -> Result<()> {
        let quota = self.terms.quota;
        let counters = Counters { used: self.counters.used + bytes, ..self.counters };
        if counters.used <= quota {
            return Ok(());
        }
        let purged = self.rows(self.query(PURGED)).await?;
        if counted(counters, &purged, self.terms) > quota {
            return Err(Error::Quota(quota));
        }
        Ok(())
    }

    async fn store_counters(&mut self, before: Counters) -> Result<()> {
        if self.counters != before {
            let Counters { seq, floor, used } = self.counters;
            let update = "update owners set seq = $2, floor = $3, used = $4 where owner = $1";
            self.execute(self.query(update).bind(seq).bind(floor).bind(used)).await?;
        }
        Ok(())
    }
}

const PURGED: &str = "select cast(coalesce(sum(size), 0) as bigint), count(*) from chunks \
                      where owner = $1 and state = 'purged'";

/// Purged chunks are free up to the size of the quota. So a purge makes room at once, but nobody can fill the
/// disk by uploading and purging.
fn counted(counters: Counters, purged: &[(i64, i64)], terms: Terms) -> i64 {
    let purged: i64 = purged.iter().map(|(bytes, chunks)| bytes + chunks * ROW).sum();
    counters.used - purged.min(terms.quota)
}

pub(crate) async fn counters(store: &Store, owner: &str) -> Result<Counters> {
    let select = query("select seq, floor, used from owners where owner = $1", owner);
    let (seq, floor, used) = rows(store, select).await?.pop().unwrap_or_default();
    Ok(Counters { seq, floor, used })
}

/// Returns the bytes that count toward the quota.
pub(crate) async fn usage(store: &Store, owner: &str, terms: Terms) -> Result<i64> {
    let purged = rows(store, query(PURGED, owner)).await?;
    Ok(counted(counters(store, owner).await?, &purged, terms).max(0))
}

pub(super) trait Row: for<'r> FromRow<'r, AnyRow> {}

impl<T: for<'r> FromRow<'r, AnyRow>> Row for T {}

/// Creates a statement with its first parameter, which is usually the owner.
pub(super) fn query(sql: &str, first: &str) -> Statement {
    sqlx::query(AssertSqlSafe(sql)).bind(first)
}

pub(super) async fn rows<T: Row>(store: &Store, statement: Statement) -> Result<Vec<T>> {
    decode(&statement.fetch_all(store.pool()).await?)
}

/// Turns many values into one parameter.
pub(super) fn list(values: &[impl Serialize]) -> String {
    serde_json::json!(values).to_string()
}

fn decode<T: Row>(rows: &[AnyRow]) -> Result<Vec<T>> {
    Ok(rows.iter().map(T::from_row).collect::<sqlx::Result<_>>()?)
}
