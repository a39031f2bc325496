//! Counts and deletes rows, so that no table grows without a bound.

use common::Store;

use super::columns::Stored;

const HOUR: i64 = 3_600_000;

/// Returns how many push messages each person got in the last hour.
pub(crate) async fn recent_pushes(store: &Store) -> Stored<Vec<(String, i64)>> {
    let select =
        "select person, count(*) from deliveries where counted between $1 and $2 group by person";
    let now = store.now().await?;
    Ok(sqlx::query_as(select).bind(now - HOUR).bind(now).fetch_all(store.pool()).await?)
}

/// Deletes deliveries that have ended and are older than 30 days. Each person keeps the newest 1,000, so
/// a clock that jumps ahead empties no inbox.
pub(crate) async fn delete_old(store: &Store) -> Stored<()> {
    let old = store.now().await? - 30 * 24 * HOUR;
    let people = "select person from deliveries group by person having count(*) > 1000";
    let delete = "delete from deliveries where id in (select id from deliveries d where person = $1 and at < $2 \
                  and id < (select id from deliveries where person = $1 order by id desc limit 1 offset 999) \
                  and not exists (select 1 from deliveries \
                      where id in (d.id, d.digest) and state in ('queued', 'failed', 'held')) \
                  limit 1000)";
    for person in sqlx::query_scalar::<_, String>(people).fetch_all(store.pool()).await? {
        while store.execute(sqlx::query(delete).bind(&person).bind(old)).await? > 0 {}
    }
    Ok(())
}
