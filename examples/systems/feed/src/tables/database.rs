//! Reads and transactions, with short forms for the many statements that have only numbers as parameters.

use common::Store;
use common::db::Tx;
use common::store::Statement;
use futures_util::future::BoxFuture;
use sqlx::any::AnyRow;
use sqlx::{AssertSqlSafe, FromRow, Row};

use crate::error::{FeedError, Result};

/// Creates a statement, and binds its first parameters. The text never contains input of clients.
pub(super) fn sql(text: &str, numbers: &[i64]) -> Statement {
    numbers.iter().copied().fold(sqlx::query(AssertSqlSafe(text)), Statement::bind)
}

pub(crate) struct Tables(pub(crate) Store);

/// The body of a transaction.
pub(crate) trait Change<T>:
    FnOnce(Write<'_>) -> BoxFuture<'_, Result<T>> + Send + 'static
{
}

impl<T, F: FnOnce(Write<'_>) -> BoxFuture<'_, Result<T>> + Send + 'static> Change<T> for F {}

impl Tables {
    pub(super) async fn rows<T: for<'r> FromRow<'r, AnyRow>>(
        &self,
        select: Statement,
    ) -> Result<Vec<T>> {
        let rows = select.fetch_all(self.0.pool()).await?;
        Ok(rows.iter().map(T::from_row).collect::<Result<_, _>>()?)
    }

    pub(super) async fn numbers(&self, select: Statement) -> Result<Vec<i64>> {
        Ok(self.rows(select).await?.into_iter().map(|(number,)| number).collect())
    }

    /// Creates a statement in which `IDS` stands for a list of any length, which is the parameter `$1`.
    pub(super) fn with_ids(&self, text: &str, ids: &[i64]) -> Statement {
        let list = self.0.pick(
            "in (select value from json_each($1))",
            "= any(cast(translate($1, '[]', '{}') as bigint[]))",
        );
        sql(&text.replace("in IDS", list), &[]).bind(format!("{ids:?}"))
    }

    /// Runs a transaction. Each error undoes it.
    pub(crate) async fn write<T: Send + 'static>(
        &self,
        change: impl Change<T>,
    ) -> Result<(T, Changed)> {
        let is_postgres = self.0.pick(false, true);
        let result = self.0.try_write(move |connection| {
            Box::pin(async move {
                let mut changed = Changed::default();
                let result = change(Write { connection, is_postgres, changed: &mut changed }).await;
                Ok((result?, changed))
            })
        });
        result.await
    }
}

/// The rows that caches must forget.
#[derive(Default)]
pub(crate) struct Changed {
    pub(crate) people: Vec<i64>,
    pub(crate) posts: Vec<i64>,
}

/// A running transaction.
///
/// To avoid deadlocks, it locks people in ascending order, then posts in descending order, and then the settings.
pub(crate) struct Write<'a> {
    pub(crate) connection: &'a mut Tx,
    pub(super) is_postgres: bool,
    pub(super) changed: &'a mut Changed,
}

impl Write<'_> {
    /// Runs a statement, and returns whether it has changed a row.
    pub(super) async fn run(&mut self, statement: Statement) -> Result<bool> {
        Ok(statement.execute(&mut *self.connection).await?.rows_affected() > 0)
    }

    pub(super) async fn row<T: for<'r> FromRow<'r, AnyRow>>(
        &mut self,
        select: Statement,
    ) -> Result<Option<T>> {
        let row = select.fetch_optional(&mut *self.connection).await?;
        Ok(row.as_ref().map(T::from_row).transpose()?)
    }

    /// Returns the first value of the result, unless there is no row or the value is null.
    pub(super) async fn number(&mut self, select: Statement) -> Result<Option<i64>> {
        let row = select.fetch_optional(&mut *self.connection).await?;
        Ok(row.map(|row| row.try_get(0)).transpose()?.flatten())
    }

    /// Makes a `select` lock its rows. SQLite runs only one write at a time anyway.
    pub(super) fn locking(&self, select: &str, numbers: &[i64]) -> Statement {
        sql(&format!("{select}{}", if self.is_postgres { " for update" } else { "" }), numbers)
    }

    /// Locks a person, and returns the number of followers. The lock also covers the person's followers, and the
    /// person's posts in their timelines.
    pub(super) async fn lock_person(&mut self, id: i64) -> Result<i64> {
        self.changed.people.push(id);
        let select = self.locking("select followers from people where id = $1", &[id]);
        self.number(select).await?.ok_or(FeedError::NotFound("person"))
    }
}
