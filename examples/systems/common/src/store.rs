//! The old interface to the database, for the systems that have not moved to [`db`](crate::db) yet.
//!
//! It runs the queries of sqlx on a [`Db`] or a [`Tx`], so they have the same deadlines and fair shares. Statements
//! have parameters such as `$1`, and are not translated.
//!
//! The system also depends on `sqlx`, without its default features and with the feature `any`.

use futures_util::future::{BoxFuture, ready};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use sqlx::any::{AnyArguments, AnyQueryResult, AnyRow, AnyStatement, AnyTypeInfo};
use sqlx::{Any, Either, Execute, Executor, SqlStr};
use thiserror::Error;

use crate::Problem;
pub use crate::db::Schema;
use crate::db::{self, Arguments, Db, DbError, Output, Tx};

/// The error of a read or a write.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The database refused a statement or is not available.
    #[error(transparent)]
    Database(#[from] sqlx::Error),
}

/// A statement with its parameters, from [`sqlx::query()`].
pub type Statement = sqlx::query::Query<'static, Any, AnyArguments>;

/// A database. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Store(Db);

impl Store {
    /// Opens a database like [`Db::open`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`Db::open`].
    pub async fn open(url: &str, schemas: &[Schema]) -> Result<Self, DbError> {
        Db::open(url, schemas).await.map(Self)
    }

    /// Returns the same database with the new interface.
    pub fn db(&self) -> &Db {
        &self.0
    }

    /// Returns the executor for queries of sqlx.
    pub fn pool(&self) -> &Db {
        &self.0
    }

    /// Returns `sqlite` for SQLite and `postgres` for PostgreSQL, where statements must differ.
    pub fn pick<T>(&self, sqlite: T, postgres: T) -> T {
        self.0.dialect().pick(sqlite, postgres)
    }

    /// Returns [`Db::now`].
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available.
    pub async fn now(&self) -> Result<i64, StoreError> {
        Ok(self.0.now().await?)
    }

    /// Returns the SQL expression for [`now`](Self::now), for use within a statement.
    pub fn now_sql(&self) -> &'static str {
        self.0.dialect().now()
    }

    /// Runs one statement, and returns how many rows it has changed when they are on the disk.
    ///
    /// # Errors
    ///
    /// Returns an error if the database refuses the statement or is not available.
    pub async fn execute(&self, statement: Statement) -> Result<u64, StoreError> {
        Ok(statement.execute(&self.0).await?.rows_affected())
    }

    /// Like [`execute`](Self::execute), but returns the first row that the statement returns.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`execute`](Self::execute).
    pub async fn fetch(&self, statement: Statement) -> Result<Option<AnyRow>, StoreError> {
        Ok(statement.fetch_optional(&self.0).await?)
    }

    /// Runs statements in a transaction, and returns when they are on the disk. If `change` returns an
    /// error, nothing of it is stored.
    ///
    /// If you drop the future, the write may happen or not.
    ///
    /// # Errors
    ///
    /// Returns the error of `change`, or an error if the transaction fails.
    pub async fn write<T: Send + 'static>(
        &self,
        change: impl for<'c> FnOnce(&'c mut Tx) -> BoxFuture<'c, sqlx::Result<T>> + Send + 'static,
    ) -> Result<T, StoreError> {
        self.try_write(|tx| change(tx).err_into().boxed()).await
    }

    /// Like [`write`](Self::write), but `change` can also fail with an error of its own, such as a full quota.
    ///
    /// # Errors
    ///
    /// Returns the error of `change`, or an error if the transaction fails.
    pub async fn try_write<T, E: From<StoreError>>(
        &self,
        change: impl for<'c> FnOnce(&'c mut Tx) -> BoxFuture<'c, Result<T, E>> + Send + 'static,
    ) -> Result<T, E> {
        let mut tx = self.0.begin().await.map_err(StoreError::from)?;

        let result = change(&mut tx).await;
        if result.is_ok() {
            tx.commit().await.map_err(StoreError::from)?;
        } else {
            tx.rollback().await;
        }
        result
    }
}

impl From<Db> for Store {
    fn from(db: Db) -> Self {
        Self(db)
    }
}

impl Tx {
    /// Like [`Store::pick`], and only for its users.
    #[doc(hidden)]
    pub fn pick<T>(&self, sqlite: T, postgres: T) -> T {
        self.dialect().pick(sqlite, postgres)
    }
}

impl From<DbError> for sqlx::Error {
    fn from(error: DbError) -> Self {
        match error {
            DbError::NoRow => Self::RowNotFound,
            _ => Self::AnyDriverError(error.into()),
        }
    }
}

impl From<DbError> for StoreError {
    fn from(error: DbError) -> Self {
        Self::Database(error.into())
    }
}

impl From<StoreError> for DbError {
    fn from(StoreError::Database(error): StoreError) -> Self {
        match error {
            sqlx::Error::AnyDriverError(cause) => {
                cause.downcast().map_or_else(Self::invalid, |own| *own)
            }
            other => other.into(),
        }
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        DbError::from(error).into()
    }
}

fn convert<'q>(mut query: impl Execute<'q, Any>) -> Result<db::Statement, DbError> {
    let arguments = query.take_arguments().map_err(DbError::invalid)?;
    Ok(db::Statement::new(
        query.sql().as_str(),
        arguments.map_or(Arguments::None, Arguments::Untyped),
    ))
}

macro_rules! executor {
    ($handle:ty) => {
        impl<'c> Executor<'c> for $handle {
            type Database = Any;

            fn fetch_many<'e, 'q: 'e, E: 'q + Execute<'q, Any>>(
                self,
                query: E,
            ) -> BoxStream<'e, sqlx::Result<Either<AnyQueryResult, AnyRow>>>
            where
                'c: 'e,
            {
                let statement = convert(query);
                let results = async move {
                    let Output { rows, changed } = self.run(statement?).await?;
                    let done = AnyQueryResult { rows_affected: changed, last_insert_id: None };
                    let results = rows.into_iter().map(Either::Right).chain([Either::Left(done)]);
                    Ok(stream::iter(results.map(Ok)))
                };
                results.try_flatten_stream().boxed()
            }

            fn fetch_optional<'e, 'q: 'e, E: 'q + Execute<'q, Any>>(
                self,
                query: E,
            ) -> BoxFuture<'e, sqlx::Result<Option<AnyRow>>>
            where
                'c: 'e,
            {
                let statement = convert(query);
                Box::pin(async move { Ok(self.run(statement?).await?.rows.into_iter().next()) })
            }

            fn prepare_with<'e>(
                self,
                _: SqlStr,
                _: &'e [AnyTypeInfo],
            ) -> BoxFuture<'e, sqlx::Result<AnyStatement>>
            where
                'c: 'e,
            {
                Box::pin(ready(Err(
                    DbError::invalid("statements are prepared when they run").into()
                )))
            }
        }
    };
}

executor!(&'c Db);
executor!(&'c mut Tx);
