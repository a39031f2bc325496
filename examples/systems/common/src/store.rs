//! Tables in SQLite or PostgreSQL, with the same statements for both.
//!
//! Rules for statements: write `$1` for parameters, create columns of the types `bigint`, `double
//! precision`, `text`, and `bytea`, store times as milliseconds and truth values as 0 and 1, and write
//! `cast(sum(x) as bigint)`, because a sum has another type in PostgreSQL.
//!
//! The system also depends on `sqlx`, without its default features and with the feature `any`.

mod schema;

use std::time::Duration;

use futures_util::future::{BoxFuture, TryFutureExt};
use sqlx::any::{AnyArguments, AnyPoolOptions, AnyRow};
use sqlx::{AnyConnection, AnyPool, Connection, Executor};
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

pub use schema::Schema;

/// The largest number of writes in one transaction.
const MAX_BATCH: usize = 256;

/// The time after which a database that does not answer is not available.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) const SQLITE_NOW: &str = "cast(round(unixepoch('subsec') * 1000) as bigint)";
pub(crate) const POSTGRES_NOW: &str =
    "cast(extract(epoch from statement_timestamp()) * 1000 as bigint)";

/// The error of a read or a write.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The database refused a statement or is not available.
    #[error("cannot use the database: {0}")]
    Database(#[from] sqlx::Error),
    /// The transaction with this write and others failed. Nothing of it was stored.
    #[error("the transaction failed, and the log says why")]
    NotCommitted,
}

/// A statement with its parameters, from [`sqlx::query()`].
pub type Statement = sqlx::query::Query<'static, sqlx::Any, AnyArguments>;

/// Tells the caller of a write its result, after the transaction has ended.
type Tell = Box<dyn FnOnce() + Send>;

/// A write that waits for its turn.
type Write = Box<dyn for<'c> FnOnce(&'c mut AnyConnection) -> BoxFuture<'c, Tell> + Send>;

/// A database. Cloning is cheap.
///
/// A durable write waits for the disk, which takes milliseconds. Therefore, one transaction of SQLite
/// carries all writes that wait. PostgreSQL already groups the commits of its connections.
#[derive(Clone, Debug)]
pub struct Store {
    pool: AnyPool,
    /// The queue of the only connection that writes to SQLite.
    writes: Option<mpsc::Sender<Write>>,
}

impl Store {
    /// Opens a database, such as `sqlite:///folder/file.db?mode=rwc` or `postgres://user@host/name`, and
    /// runs the missing steps of the schemas. If a step fails, the database stays as it was.
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available, refuses a step, or is newer than a schema.
    pub async fn open(url: &str, schemas: &[Schema]) -> Result<Self, StoreError> {
        if url.starts_with("postgres") && cfg!(not(feature = "postgres")) {
            let error = "build with `--features postgres` to use PostgreSQL";
            return Err(sqlx::Error::Configuration(error.into()).into());
        }
        sqlx::any::install_default_drivers();
        let sqlite = url.starts_with("sqlite:");
        let options = AnyPoolOptions::new().acquire_timeout(TIMEOUT);
        let options = options.max_connections(if sqlite { 4 } else { 16 });
        let options = options.after_connect(move |connection, _| {
            Box::pin(async move {
                if sqlite {
                    connection.execute("pragma journal_mode = wal").await?;
                    connection.execute("pragma synchronous = full").await?;
                    // Otherwise, deleted rows stay readable in the file.
                    connection.execute("pragma secure_delete = on").await?;
                } else {
                    // Otherwise, a statement that was planned for an empty queue reads all rows of a full one.
                    // A scan that has no index now looks expensive, which must not start the compiler.
                    connection.execute("set enable_seqscan = off; set jit = off").await?;
                    // A node that freezes within a write must not keep its rows locked.
                    connection.execute("set idle_in_transaction_session_timeout = '10s'").await?;
                }
                Ok(())
            })
        });
        // A connection that has just worked needs no test, which would cost a round trip for each statement.
        let options = options.test_before_acquire(false).before_acquire(|connection, state| {
            let is_fresh = state.idle_for < Duration::from_millis(50);
            Box::pin(async move { Ok(is_fresh || connection.ping().await.is_ok()) })
        });
        let pool = options.connect(url).await?;
        let writes = if sqlite {
            let (sender, writes) = mpsc::channel(4 * MAX_BATCH);
            tokio::spawn(write_in_batches(pool.acquire().await?.detach(), writes));
            Some(sender)
        } else {
            None
        };
        let store = Self { pool, writes };
        let schemas = schemas.to_vec();
        store
            .write(move |connection| {
                Box::pin(async move {
                    if !sqlite {
                        // Several nodes may start at once, and PostgreSQL then fails to create a table.
                        connection.execute("select pg_advisory_xact_lock(7)").await?;
                    }
                    for schema in schemas {
                        schema.migrate(connection).await?;
                    }
                    Ok(())
                })
            })
            .await?;
        Ok(store)
    }

    /// Returns the connections for reads. They see every write that has ended. If a read fails, handlers
    /// respond with [`Problem::unavailable`](crate::Problem::unavailable).
    pub fn pool(&self) -> &AnyPool {
        &self.pool
    }

    /// Returns `sqlite` for SQLite and `postgres` for PostgreSQL, where statements must differ.
    pub fn pick<T>(&self, sqlite: T, postgres: T) -> T {
        if self.writes.is_some() { sqlite } else { postgres }
    }

    /// Returns the milliseconds since 1970 by the clock of the database. Use it to decide what to delete, so that
    /// one node with a wrong clock cannot delete the data of all. SQLite has the clock of this process.
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available.
    pub async fn now(&self) -> Result<i64, StoreError> {
        let select = sqlx::AssertSqlSafe(format!("select {}", self.now_sql()));
        Ok(sqlx::query_scalar(select).fetch_one(&self.pool).await?)
    }

    /// Returns the SQL expression for [`now`](Self::now), for use within a statement.
    pub fn now_sql(&self) -> &'static str {
        self.pick(SQLITE_NOW, POSTGRES_NOW)
    }

    /// Runs one statement, and returns how many rows it has changed when they are on the disk.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`write`](Self::write).
    pub async fn execute(&self, statement: Statement) -> Result<u64, StoreError> {
        let done = self.write(|connection| Box::pin(statement.execute(connection)));
        Ok(done.await?.rows_affected())
    }

    /// Like [`execute`](Self::execute), but returns the first row that the statement returns.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`write`](Self::write).
    pub async fn fetch(&self, statement: Statement) -> Result<Option<AnyRow>, StoreError> {
        self.write(|connection| Box::pin(statement.fetch_optional(connection))).await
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
        change: impl for<'c> FnOnce(&'c mut AnyConnection) -> BoxFuture<'c, sqlx::Result<T>>
        + Send
        + 'static,
    ) -> Result<T, StoreError> {
        let Some(writes) = &self.writes else {
            return Ok(run(&mut *self.pool.acquire().await?, change).await?);
        };
        let (sender, result) = oneshot::channel();
        let write: Write = Box::new(|connection| {
            Box::pin(async move {
                // Otherwise, a client could fill the queue with writes that no limit counts, by disconnecting.
                if sender.is_closed() {
                    return Box::new(|| ()) as Tell;
                }

                let result = run(connection, change).await;
                let tell: Tell = Box::new(|| drop(sender.send(result)));
                tell
            })
        });
        writes.send(write).await.map_err(|_| StoreError::NotCommitted)?;
        Ok(result.await.map_err(|_| StoreError::NotCommitted)??)
    }

    /// Like [`write`](Self::write), but `change` can also fail with an error of its own, such as a full quota.
    ///
    /// # Errors
    ///
    /// Returns the error of `change`, or an error if the transaction fails.
    pub async fn try_write<T, E>(
        &self,
        change: impl for<'c> FnOnce(&'c mut AnyConnection) -> BoxFuture<'c, Result<T, E>>
        + Send
        + 'static,
    ) -> Result<T, E>
    where
        T: Send + 'static,
        E: From<StoreError> + std::error::Error + Send + Sync + 'static,
    {
        let wrap = |error: E| sqlx::Error::AnyDriverError(error.into());
        let result = self.write(move |connection| Box::pin(change(connection).map_err(wrap)));
        result.await.map_err(|error| match error {
            StoreError::Database(sqlx::Error::AnyDriverError(error)) => match error.downcast() {
                Ok(own) => *own,
                Err(other) => StoreError::from(sqlx::Error::AnyDriverError(other)).into(),
            },
            error => error.into(),
        })
    }
}

/// Runs a change in a transaction, or within a running one.
async fn run<T>(
    connection: &mut AnyConnection,
    change: impl for<'c> FnOnce(&'c mut AnyConnection) -> BoxFuture<'c, sqlx::Result<T>>,
) -> sqlx::Result<T> {
    let mut transaction = connection.begin().await?;
    let result = change(&mut transaction).await;
    match result {
        Ok(_) => transaction.commit().await?,
        Err(_) => transaction.rollback().await?,
    }
    result
}

/// Runs the writes of SQLite.
async fn write_in_batches(mut connection: AnyConnection, mut writes: mpsc::Receiver<Write>) {
    let mut batch = Vec::new();
    while writes.recv_many(&mut batch, MAX_BATCH).await > 0 {
        if let Err(error) = commit(&mut connection, &mut batch).await {
            tracing::error!(%error, "cannot write to the database");
            batch.clear();
        }
    }
}

/// Runs the writes in one transaction, and then tells their callers.
async fn commit(connection: &mut AnyConnection, batch: &mut Vec<Write>) -> sqlx::Result<()> {
    // A transaction that starts with a read fails at once if another process writes.
    let mut transaction = connection.begin_with("begin immediate").await?;
    let mut callers = Vec::with_capacity(batch.len());
    for write in batch.drain(..) {
        callers.push(write(&mut transaction).await);
        // If the disk is full, SQLite may undo the whole transaction, not only the last write.
        if !transaction.is_in_transaction() {
            return Err(sqlx::Error::Protocol("SQLite has canceled the transaction".to_owned()));
        }
    }
    transaction.commit().await?;
    for tell in callers {
        tell();
    }
    Ok(())
}
