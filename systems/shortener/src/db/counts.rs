//! The click counts, in the `click_counts` table. A click is counted here even if its details were
//! not stored.
//!
//! Inserts skip links that have been deleted in the meantime, because nothing would ever clean up
//! their rows.

use std::collections::BTreeMap;

use common::db::{self, Db, Sql, Tx, sql};

use super::Result;
use super::clicks::Source;
use crate::link::LinkId;

/// A time in minutes since 1970.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Minute(pub(crate) i64);

db::newtype!(Minute(i64));

impl Minute {
    /// The pseudo minute under which the sum of a link's old (rolled-up) counts is stored.
    const LONG_AGO: Self = Self(0);

    pub(crate) fn at(millis: i64) -> Self {
        Self(millis / 60_000)
    }

    pub(crate) fn start_of_hour(self) -> Self {
        Self(self.0 - self.0 % 60)
    }
}

/// An increment of a link's count for one minute. It may be retried with the same `id`, but only
/// before the same process sends its next increment for that link and minute.
pub(crate) struct Increment<'a> {
    pub(crate) id: u64,
    pub(crate) link: &'a LinkId,
    pub(crate) minute: Minute,
    pub(crate) clicks: i64,
}

/// Applies the increments of the process `writer`, and skips any that were already applied.
pub(crate) async fn add_once(tx: &mut Tx, writer: i64, increments: &[Increment<'_>]) -> Result<()> {
    let rows = increments.iter().map(|it| (it.link, it.minute, it.id.cast_signed(), it.clicks));
    tx.execute(sql!(
        "with batch(link, minute, id, clicks) as (values :rows)
         insert into click_counts(link, minute, writer, last_write, clicks)
         select link, minute, :writer, id, clicks from batch
         where link like '!%' or exists (select 1 from urls where urls.id = batch.link)
         on conflict(link, minute, writer) do update
         set clicks = click_counts.clicks + excluded.clicks, last_write = excluded.last_write
         where click_counts.last_write <> excluded.last_write",
        rows = db::rows(rows),
        writer
    ))
    .await?;
    Ok(())
}

/// Adds clicks to the counts. Unlike [`add_once`], this is not idempotent, so the transaction must
/// never be retried.
pub(crate) async fn add(tx: &mut Tx, counts: &[(LinkId, Minute, i64)]) -> Result<()> {
    let rows = counts.iter().map(|(link, minute, clicks)| (link, minute, clicks));
    tx.execute(sql!(
        "with batch(link, minute, clicks) as (values :rows)
         insert into click_counts(link, minute, writer, last_write, clicks)
         select link, minute, 0, 0, cast(sum(clicks) as bigint) from batch
         where link like '!%' or exists (select 1 from urls where urls.id = batch.link)
         group by link, minute
         on conflict(link, minute, writer) do update
         set clicks = click_counts.clicks + excluded.clicks",
        rows = db::rows(rows)
    ))
    .await?;
    Ok(())
}

/// Returns a subquery for the total clicks of the outer query's `urls` row.
pub(super) fn of_urls_row() -> Sql {
    sql!("(select cast(coalesce(sum(clicks), 0) as bigint) from click_counts where link = urls.id)")
}

pub(crate) async fn of_link(tx: &mut Tx, link: &LinkId) -> Result<i64> {
    tx.one(select_total(&Source::Link(link.clone()))).await
}

pub(crate) async fn total(db: &Db, source: &Source) -> Result<i64> {
    db.one(select_total(source)).await
}

fn select_total(source: &Source) -> Sql {
    let mut query = sql!("select cast(coalesce(sum(clicks), 0) as bigint) from click_counts");
    query.push(source.condition());
    query
}

/// Returns a link's click counts, grouped by their age in hours. Clicks from the future, recorded
/// by a node whose clock is ahead, get the age 0.
pub(crate) async fn by_hours_ago(
    db: &Db,
    link: &LinkId,
    now: Minute,
) -> Result<BTreeMap<i64, i64>> {
    let select = sql!(
        "select greatest(:now - minute, 0) / 60, cast(sum(clicks) as bigint)
         from click_counts where link = :link group by 1",
        now,
        link
    );
    let rows: Vec<(i64, i64)> = db.all(select).await?;
    Ok(rows.into_iter().collect())
}

/// Merges up to `limit` rows that are older than `before` into one row per link. Returns how many
/// rows were merged.
pub(crate) async fn roll_up(db: &Db, before: Minute, limit: u64) -> Result<u64> {
    let mut tx = db.begin().await?;
    // Let only one node roll up at a time. Two nodes could lock the same rows in different orders,
    // and deadlock.
    tx.lock("roll-up").await?;

    let delete = sql!(
        "delete from click_counts where (link, minute, writer) in
           (select link, minute, writer from click_counts
            where minute > 0 and minute < :before limit :limit)
         returning link, clicks",
        before,
        limit
    );
    let old: Vec<(LinkId, i64)> = tx.all(delete).await?;

    let sums: Vec<_> = old.into_iter().map(|(link, n)| (link, Minute::LONG_AGO, n)).collect();
    add(&mut tx, &sums).await?;

    tx.commit().await?;
    Ok(sums.len() as u64)
}

/// Deletes the counts of a link, and returns their sum.
pub(crate) async fn delete(db: &Db, link: &LinkId) -> Result<i64> {
    let counts: Vec<i64> =
        db.all(sql!("delete from click_counts where link = :link returning clicks", link)).await?;
    Ok(counts.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::orphan::Orphan;

    #[tokio::test]
    async fn a_retried_increment_counts_once() {
        let data = testing::Data::new();
        let db = Db::open(&data.store("shortener"), &[crate::db::SCHEMA]).await.unwrap();
        let link = &Orphan::Home.id();

        // Apply one increment twice, then a second one twice, and then one from another process
        // that happens to use the same id. Only three of the five should count.
        for (writer, id) in [(1, 7), (1, 7), (1, 8), (1, 8), (2, 8)] {
            let increment = Increment { id, link, minute: Minute(1), clicks: 10 };
            let mut tx = db.begin().await.unwrap();
            add_once(&mut tx, writer, &[increment]).await.unwrap();
            tx.commit().await.unwrap();
        }
        assert_eq!(total(&db, &Source::All).await.unwrap(), 30);
    }
}
