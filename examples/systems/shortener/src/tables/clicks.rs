//! The statements for clicks.

use std::collections::BTreeMap;

use common::db::Tx;
use common::store::StoreError;
use sqlx::any::AnyRow;
use sqlx::{AssertSqlSafe, Row as _};
use voussoir::cache::write_behind::{BatchError, Store, Write};

/// The job that deletes the clicks of the link with this id.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct DeleteClicks(pub(crate) String);

impl common::jobs::Job for DeleteClicks {
    const QUEUE: &str = "deleted links";
}

/// The most clicks that one transaction deletes. With SQLite, all other writes wait for it.
pub(crate) const PORTION: u64 = 2_000;

/// A click on a link.
#[derive(Clone, Debug)]
pub(crate) struct Click {
    /// The id of the link, or of an [orphan](crate::orphan).
    pub(crate) link: String,
    pub(crate) domain: String,
    pub(crate) at: i64,
    pub(crate) url: String,
    pub(crate) agent: String,
    /// The first 24 bits of the address, or 48 of an IPv6 address.
    pub(crate) network: String,
    pub(crate) referrer: String,
}

/// The table `clicks`, as the store behind a queue.
pub(crate) struct Table(pub(crate) common::Store);

impl Store<i64, Click> for Table {
    type Error = StoreError;

    async fn write_batch(
        &self,
        writes: &[Write<i64, Click>],
    ) -> Result<(), BatchError<StoreError>> {
        let clicks = writes.iter().filter_map(|write| Some((write.key, write.value.clone()?)));
        let clicks: Vec<_> = clicks.collect();
        let stored = self.0.write(|db| Box::pin(insert(db, clicks)));
        stored.await.map_err(BatchError::All)
    }
}

/// The most rows in a statement. SQLite takes ten times as long for 1,000 rows, because it searches the names of
/// all parameters for each of them.
const ROWS: usize = 32;

/// Stores clicks and counts them, except those on deleted links. Does not count a click again that an
/// earlier attempt has stored.
pub(crate) async fn insert(db: &mut Tx, clicks: Vec<(i64, Click)>) -> sqlx::Result<()> {
    // All nodes add to the counts in the same order, so that none waits for another in a circle.
    let mut counts = BTreeMap::new();
    for clicks in clicks.chunks(ROWS) {
        let insert = format!(
            "insert into clicks(id, link, at, domain, url, agent, network, referrer) \
             select * from (values {}) click where click.column2 like '!%' or exists \
             (select 1 from urls where id = click.column2) \
             on conflict(id) do nothing returning link, at",
            rows(clicks.len(), 8)
        );
        let mut insert = sqlx::query_as(AssertSqlSafe(insert));
        for (id, click) in clicks {
            insert = insert
                .bind(id)
                .bind(&click.link)
                .bind(click.at)
                .bind(&click.domain)
                .bind(&click.url);
            insert = insert.bind(&click.agent).bind(&click.network).bind(&click.referrer);
        }
        for (link, at) in insert.fetch_all(&mut *db).await? {
            let (link, at): (String, i64) = (link, at);
            *counts.entry((link, at / 60_000)).or_insert(0_i64) += 1;
        }
    }
    let counts: Vec<_> = counts.into_iter().collect();
    for counts in counts.chunks(ROWS) {
        let count = format!(
            "insert into clicks_by_minute(link, minute, clicks) values {} on conflict(link, minute) \
             do update set clicks = clicks_by_minute.clicks + excluded.clicks",
            rows(counts.len(), 3)
        );
        let mut count = sqlx::query(AssertSqlSafe(count));
        for ((link, minute), clicks) in counts {
            count = count.bind(link).bind(minute).bind(clicks);
        }
        count.execute(&mut *db).await?;
    }
    Ok(())
}

/// Returns placeholders such as `($1,$2),($3,$4)`.
fn rows(rows: usize, columns: usize) -> String {
    let row = |row| {
        let cells = (1..=columns).map(|cell| format!("${}", row * columns + cell));
        format!("({})", cells.collect::<Vec<_>>().join(","))
    };
    (0..rows).map(row).collect::<Vec<_>>().join(",")
}

pub(super) fn read(row: &AnyRow) -> sqlx::Result<Click> {
    Ok(Click {
        link: row.try_get("link")?,
        domain: row.try_get("domain")?,
        at: row.try_get("at")?,
        url: row.try_get("url")?,
        agent: row.try_get("agent")?,
        network: row.try_get("network")?,
        referrer: row.try_get("referrer")?,
    })
}

/// Returns the number of clicks of a link.
pub(crate) async fn total(db: &mut Tx, link: &str) -> sqlx::Result<i64> {
    let select =
        "select cast(coalesce(sum(clicks), 0) as bigint) from clicks_by_minute where link = $1";
    sqlx::query_scalar(select).bind(link).fetch_one(db).await
}

/// Deletes a portion of the clicks of a link, and returns their number. The counts go with the last portion.
pub(crate) async fn delete(db: &mut Tx, link: String) -> sqlx::Result<u64> {
    let delete = "delete from clicks where id in (select id from clicks where link = $1 limit $2)";
    let delete = sqlx::query(delete).bind(&link).bind(PORTION.cast_signed());
    let deleted = delete.execute(&mut *db).await?.rows_affected();
    if deleted < PORTION {
        sqlx::query("delete from clicks_by_minute where link = $1").bind(link).execute(db).await?;
    }
    Ok(deleted)
}
