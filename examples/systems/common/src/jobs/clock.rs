//! Statements with the clock of the database, so that a node with a wrong clock takes no jobs too early.

use sqlx::{AnyConnection, AssertSqlSafe};

use crate::store::{POSTGRES_NOW, SQLITE_NOW, Statement, Store};

/// Creates a statement in which `NOW` stands for the milliseconds since 1970.
pub(super) fn timed(store: &Store, statement: &str) -> Statement {
    sqlx::query(AssertSqlSafe(statement.replace("NOW", store.now_sql())))
}

/// Like [`timed`], but within a write.
pub(super) fn timed_in(connection: &AnyConnection, statement: &str) -> Statement {
    let clock = if connection.backend_name() == "SQLite" { SQLITE_NOW } else { POSTGRES_NOW };
    sqlx::query(AssertSqlSafe(statement.replace("NOW", clock)))
}
