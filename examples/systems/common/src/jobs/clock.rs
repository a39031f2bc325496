//! Statements with the clock of the database, so that a node with a wrong clock takes no jobs too early.

use sqlx::AssertSqlSafe;

use crate::db::Tx;
use crate::store::{Statement, Store};

/// Creates a statement in which `NOW` stands for the milliseconds since 1970.
pub(super) fn timed(store: &Store, statement: &str) -> Statement {
    sqlx::query(AssertSqlSafe(statement.replace("NOW", store.now_sql())))
}

/// Like [`timed`], but within a write.
pub(super) fn timed_in(connection: &Tx, statement: &str) -> Statement {
    let clock = connection.dialect().now();
    sqlx::query(AssertSqlSafe(statement.replace("NOW", clock)))
}
