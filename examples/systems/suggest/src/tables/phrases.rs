//! The statements for the public phrases.

use common::store::{Store, StoreError};
use sqlx::{AssertSqlSafe, Result};

use super::searches::{HOUR, PICKED, TYPED};

/// The milliseconds that may pass between the time in a row and its commit. After a slower commit, other nodes
/// learn of the phrase with its next search or their next index.
const COMMIT: i64 = 2_000;

/// The text of a phrase, its total, the start of an hour in milliseconds since 1970, and the sum of the weights of
/// its searches in this hour.
pub(crate) type Popularity = (String, i64, i64, i64);

/// Returns how popular the phrases were in each hour.
pub(crate) async fn popularity(store: &Store) -> Result<Vec<Popularity>> {
    let select = format!(
        "select text, total, hour * {HOUR}, \
         cast(sum(case when picked then {PICKED} else {TYPED} end) as bigint) \
         from searches join phrases using (phrase) group by text, total, hour"
    );
    sqlx::query_as(AssertSqlSafe(select)).fetch_all(&super::bulk(store)).await
}

/// Returns the texts and totals of the phrases that have changed since a time.
pub(crate) async fn changed(store: &Store, since: i64) -> Result<Vec<(String, i64)>> {
    let select = sqlx::query_as("select text, total from phrases where changed_at >= $1");
    select.bind(since - COMMIT).fetch_all(store.pool()).await
}

/// Returns the latest phrases that contain a text, with the numbers of their searches.
pub(crate) async fn latest(store: &Store, part: &str) -> Result<Vec<(String, i64)>> {
    let position = store.pick("instr", "strpos");
    let select = format!(
        "select text, (select count(*) from searches where phrase = phrases.phrase) from phrases \
         where {position}(text, $1) > 0 order by changed_at desc limit 50"
    );
    sqlx::query_as(AssertSqlSafe(select)).bind(part).fetch_all(store.pool()).await
}

/// Deletes the text of a phrase. Its searches stay, as hashes.
pub(crate) async fn withdraw(store: &Store, phrase: i64) -> Result<u64, StoreError> {
    store.execute(sqlx::query("delete from phrases where phrase = $1").bind(phrase)).await
}
