//! Reads that may take long: lists, searches, and sums. They leave connections free for redirects.

use std::sync::Arc;

use common::store::{Statement, Store, StoreError};
use common::time::now;
use sqlx::any::AnyRow;
use sqlx::{AssertSqlSafe, FromRow, Row};
use tokio::sync::Semaphore;

use super::clicks::{self, Click};
use super::links;
use crate::link::Link;

/// The number of clicks of a row of `urls`.
pub(crate) const CLICKS: &str =
    "(select cast(coalesce(sum(clicks), 0) as bigint) from clicks_by_minute where link = urls.id)";

/// The number of reports that run at once: half of the connections to SQLite.
const AT_ONCE: usize = 2;

/// The conditions of a statement, and their values.
#[derive(Default)]
pub(crate) struct Filter {
    conditions: String,
    values: Vec<String>,
}

impl Filter {
    /// Creates a filter with one condition.
    pub(crate) fn new(condition: &str, value: impl Into<String>) -> Self {
        Self::default().and(condition, value)
    }

    /// Adds a condition, in which each `?` stands for the value. Text from clients belongs only in the value.
    pub(crate) fn and(mut self, condition: &str, value: impl Into<String>) -> Self {
        self.values.push(value.into());
        let placeholder = format!("${}", self.values.len());
        self.and_sql(&condition.replace('?', &placeholder))
    }

    /// Adds a condition without a value.
    pub(crate) fn and_sql(self, condition: &str) -> Self {
        Self { conditions: format!("{} and ({condition})", self.conditions), ..self }
    }
}

/// A tag with the numbers of its links and clicks.
pub(crate) type Tag = (String, i64, i64);

pub(crate) struct Reports {
    store: Store,
    running: Arc<Semaphore>,
}

type Report<T> = Result<Vec<T>, StoreError>;

impl Reports {
    pub(crate) fn new(store: Store) -> Self {
        Self { store, running: Arc::new(Semaphore::new(AT_ONCE)) }
    }

    /// Returns links with the numbers of their clicks. `end` contains the order and the limit.
    pub(crate) async fn links(&self, filter: &Filter, end: &str) -> Report<(Link, i64)> {
        let select = format!("{}, {CLICKS} as clicks from urls", links::COLUMNS);
        self.rows(&select, filter, end, |row| Ok((links::read(row)?, row.try_get("clicks")?))).await
    }

    /// Returns clicks, the newest first.
    pub(crate) async fn clicks(&self, filter: &Filter, limit: &str) -> Report<Click> {
        self.rows("* from clicks", filter, &format!("order by at desc, id {limit}"), clicks::read)
            .await
    }

    /// Returns the clicks by their age in hours. Times in the future count as now.
    pub(crate) async fn hours(&self, filter: &Filter) -> Report<(i64, i64)> {
        let now = now() / 60_000;
        let age = format!("case when minute < {now} then ({now} - minute) / 60 else 0 end");
        let select = format!("{age}, cast(sum(clicks) as bigint) from clicks_by_minute");
        self.rows(&select, filter, "group by 1", |row| FromRow::from_row(row)).await
    }

    pub(crate) async fn tags(&self, limit: &str) -> Report<Tag> {
        let select = format!(
            "tag, count(*), cast(sum({CLICKS}) as bigint) from tags join urls on link = id"
        );
        let end = format!("group by tag order by tag {limit}");
        self.rows(&select, &Filter::default(), &end, |row| FromRow::from_row(row)).await
    }

    /// Returns the number of rows of a table.
    pub(crate) async fn count(&self, table: &str, filter: &Filter) -> Result<i64, StoreError> {
        let select = format!("count(*) from {table}");
        Ok(self.rows(&select, filter, "", |row| row.try_get::<i64, _>(0)).await?.iter().sum())
    }

    async fn rows<T>(
        &self,
        select: &str,
        filter: &Filter,
        end: &str,
        read: fn(&AnyRow) -> sqlx::Result<T>,
    ) -> Report<T> {
        let select =
            AssertSqlSafe(format!("select {select} where true{} {end}", filter.conditions));
        let select = filter.values.iter().fold(sqlx::query(select), Statement::bind);
        let (permit, store) = (Arc::clone(&self.running).acquire_owned().await, self.store.clone());
        // The database continues if the client leaves, so a task holds the permit.
        let task = tokio::spawn(async move { (select.fetch_all(store.pool()).await, permit).0 });
        let rows = task.await.map_err(|_| sqlx::Error::WorkerCrashed)??;
        Ok(rows.iter().map(read).collect::<sqlx::Result<_>>()?)
    }
}
