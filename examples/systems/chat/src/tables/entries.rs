//! Many values in one parameter, so that a group of 500 needs one statement and not 500.

use common::Store;
use common::store::Statement;
use serde::Serialize;

/// Creates a statement in which `ENTRIES` is a table with the columns `key` and `value`. It uses `$1`.
pub(super) fn with_entries<K: ToString, V: Serialize>(
    store: &Store,
    statement: &'static str,
    entries: impl IntoIterator<Item = (K, V)>,
) -> Statement {
    let entries =
        entries.into_iter().map(|(key, value)| (key.to_string(), serde_json::json!(value)));
    let table = store.pick("json_each($1)", "json_each_text(cast($1 as json))");
    let statement = sqlx::AssertSqlSafe(statement.replace("ENTRIES", table));
    sqlx::query(statement).bind(entries.collect::<serde_json::Value>().to_string())
}
