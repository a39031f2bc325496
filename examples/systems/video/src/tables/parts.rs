//! Parts of statements that several tables need.

use common::Store;
use common::db::Tx;
use common::store::{Statement, StoreError};

pub(super) type Result<T, E = StoreError> = std::result::Result<T, E>;

/// Returns the next value of the counter. Its row stays locked, so readers see the values in their order.
/// Call it first in a write, so that all writes lock their rows in one order.
pub(super) async fn next_number(db: &mut Tx) -> sqlx::Result<i64> {
    sqlx::query_scalar("update counter set value = value + 1 returning value").fetch_one(db).await
}

/// Returns a statement that makes the writes of one person wait for each other, so that they cannot pass a limit
/// together. SQLite has only one writer.
pub(super) fn lock_person(store: &Store, person: &str) -> Statement {
    let lock = store.pick("select $1", "select 1 from pg_advisory_xact_lock(hashtext($1))");
    sqlx::query(lock).bind(person.to_owned())
}
