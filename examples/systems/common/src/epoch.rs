//! A random name for the history of a database. A restored backup gets a new one.
//!
//! After a restore, counters give out old numbers again. A client that keeps a number together with its epoch
//! can tell that the number has lost its meaning.

use sqlx::{Executor, Row, SqliteConnection};

use crate::{Error, Schema, Store};

/// The table of this module. Add it to the schema of the system.
pub const SCHEMA: Schema =
    Schema::new("epoch", &["create table epoch(id bigint primary key, name text not null)"]);

/// Returns the epoch. Begins a new one if there is none, or if `renew` is true.
///
/// # Errors
///
/// Returns an error if the database is not available.
pub async fn current(store: &Store, renew: bool) -> Result<String, Error> {
    let insert = "insert into epoch(id, name) values (1, $1) on conflict(id) \
                  do update set name = case when $2 = 1 then $1 else epoch.name end returning name";
    let insert = sqlx::query(insert).bind(format!("{:016x}", getrandom::u64()?));
    let row = store.fetch(insert.bind(i64::from(renew))).await?;
    Ok(row.ok_or(sqlx::Error::RowNotFound)?.try_get(0)?)
}

/// Removes the epoch from a backup, so that each restore begins its own.
pub(crate) async fn remove(backup: &mut SqliteConnection) -> sqlx::Result<()> {
    if backup.fetch_optional("select 1 from sqlite_schema where name = 'epoch'").await?.is_some() {
        backup.execute("delete from epoch").await?;
    }
    Ok(())
}
