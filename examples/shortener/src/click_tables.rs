//! The statements for clicks.

use std::collections::BTreeMap;

use service::jobs::now;
use service::store::StoreError;
use sqlx::any::AnyRow;
use sqlx::{AnyConnection, AssertSqlSafe, Row as _};
use voussoir::cache::write_behind::{BatchError, Store, Write};

use crate::clicks::Click;
use crate::tables::Tables;

impl Store<i64, Click> for Tables {
    type Error = StoreError;

    async fn read(&self, id: &i64) -> Result<Option<Click>, StoreError> {
        let select = "select code, at, agent, network, referrer from clicks where id = $1";
        let row = sqlx::query(select).bind(*id).fetch_optional(self.0.pool()).await?;
        Ok(row.as_ref().map(read).transpose()?)
    }

    async fn write_batch(
        &self,
        writes: &[Write<i64, Click>],
    ) -> Result<(), BatchError<StoreError>> {
        let clicks = writes.iter().filter_map(|write| Some((write.key, write.value.clone()?)));
        let clicks: Vec<_> = clicks.collect();
        let stored = self.0.write(|connection| Box::pin(insert(connection, clicks)));
        stored.await.map_err(BatchError::All)
    }
}

/// The most rows in a statement. SQLite takes ten times as long for 1,000 rows, because it searches the names of
/// all parameters for each of them.
const ROWS: usize = 32;

/// Stores clicks and counts them, except those on deleted links. Does not count a click again that an
/// earlier attempt has stored.
async fn insert(connection: &mut AnyConnection, clicks: Vec<(i64, Click)>) -> sqlx::Result<()> {
    // All nodes add to the counts in the same order, so that none waits for another in a circle.
    let mut counts = BTreeMap::new();
    for clicks in clicks.chunks(ROWS) {
        let insert = format!(
            "insert into clicks(id, code, at, agent, network, referrer) \
             select * from (values {}) click where exists \
             (select 1 from urls where code = click.column2 and created_at <= click.column3) \
             on conflict(id) do nothing returning code, at",
            rows(clicks.len(), 6)
        );
        let mut insert = sqlx::query_as(AssertSqlSafe(insert));
        for (id, click) in clicks {
            insert = insert.bind(id).bind(&click.code).bind(click.at);
            insert = insert.bind(&click.agent).bind(&click.network).bind(&click.referrer);
        }
        for (code, at) in insert.fetch_all(&mut *connection).await? {
            let (code, at): (String, i64) = (code, at);
            *counts.entry((code, at / 60_000)).or_insert(0_i64) += 1;
        }
    }
    let counts: Vec<_> = counts.into_iter().collect();
    for counts in counts.chunks(ROWS) {
        let count = format!(
            "insert into clicks_by_minute(code, minute, clicks) values {} on conflict(code, minute) \
             do update set clicks = clicks_by_minute.clicks + excluded.clicks",
            rows(counts.len(), 3)
        );
        let mut count = sqlx::query(AssertSqlSafe(count));
        for ((code, minute), clicks) in counts {
            count = count.bind(code).bind(minute).bind(clicks);
        }
        count.execute(&mut *connection).await?;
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

fn read(row: &AnyRow) -> sqlx::Result<Click> {
    Ok(Click {
        code: row.try_get(0)?,
        at: row.try_get(1)?,
        agent: row.try_get(2)?,
        network: row.try_get(3)?,
        referrer: row.try_get(4)?,
    })
}

impl Tables {
    /// Returns the clicks of a link, the newest first.
    pub(crate) async fn clicks(
        &self,
        code: &str,
        skip: i64,
        limit: i64,
    ) -> Result<Vec<Click>, StoreError> {
        let select = "select code, at, agent, network, referrer from clicks \
                      where code = $1 order by at desc, id limit $2 offset $3";
        let select = sqlx::query(select).bind(code).bind(limit).bind(skip);
        let rows = select.fetch_all(self.0.pool()).await?;
        Ok(rows.iter().map(read).collect::<sqlx::Result<_>>()?)
    }

    /// Returns the clicks of a link in each of the last 24 hours, the oldest first.
    pub(crate) async fn clicks_by_hour(&self, code: &str) -> Result<[i64; 24], StoreError> {
        let minute = now() / 60_000;
        let select = "select minute, clicks from clicks_by_minute where code = $1 and minute > $2";
        let recent = sqlx::query(select).bind(code).bind(minute - 24 * 60);
        let mut hours = [0; 24];
        for row in recent.fetch_all(self.0.pool()).await? {
            let ago = usize::try_from((minute - row.try_get::<i64, _>(0)?) / 60).unwrap_or(0);
            hours[23 - ago.min(23)] += row.try_get::<i64, _>(1)?;
        }
        Ok(hours)
    }
}
