//! Statements with the clock of the database, so that a node with a wrong clock takes no jobs too early.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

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

/// Returns milliseconds that can be added to [`now`] or subtracted from it without an overflow.
pub fn millis(time: Duration) -> i64 {
    time.as_millis().min(1 << 62) as i64
}

/// Returns the milliseconds since 1970 by the clock of this node.
pub fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}
