//! Database transactions.

use std::fmt;

use futures_util::FutureExt;
use futures_util::future::Shared;
use tokio::sync::{mpsc, oneshot};

use super::work::{Command, Outcome};
use super::{DbError, Dialect, FromRow, Output, Sql, Statement, sql};

/// A transaction, from [`Db::begin`](super::Db::begin). Dropping it rolls it back, so `?` works
/// with any error type.
///
/// If the database rejects a statement, the whole transaction is rolled back, and later calls
/// return the same error. To handle an expected conflict, write `on conflict do nothing`.
///
/// Do not wait for anything else while you hold a transaction, and especially not for a write
/// through the [`Db`](super::Db). With SQLite, all other writes wait for this transaction.
///
/// SQLite runs one transaction at a time. PostgreSQL runs them concurrently (read committed), so
/// lock what you check, with `for update` or [`lock`](Self::lock).
#[must_use = "dropping a transaction rolls it back"]
pub struct Tx {
    dialect: Dialect,
    commands: mpsc::UnboundedSender<Command>,
    outcome: Shared<Outcome>,
}

impl Tx {
    pub(super) fn new(
        dialect: Dialect,
        commands: mpsc::UnboundedSender<Command>,
        outcome: Outcome,
    ) -> Self {
        Self { dialect, commands, outcome: outcome.shared() }
    }

    /// Runs a statement, and returns how many rows it has changed.
    ///
    /// # Errors
    ///
    /// Returns an error if the database rejects the statement or is not available.
    pub async fn execute(&mut self, sql: Sql) -> Result<u64, DbError> {
        Ok(self.query(sql).await?.changed)
    }

    /// Runs two independent writes, as [`Db::execute_both`](super::Db::execute_both) does.
    ///
    /// # Errors
    ///
    /// Returns an error if the database rejects one of the writes or is not available.
    pub async fn execute_both(&mut self, first: Sql, second: Sql) -> Result<(), DbError> {
        self.execute(Sql::both(first, second)).await.map(drop)
    }

    /// Runs a statement, and returns its first row.
    ///
    /// # Errors
    ///
    /// Returns [`DbError::NoRow`] if there is none, and the errors of [`all`](Self::all).
    pub async fn one<T: FromRow>(&mut self, sql: Sql) -> Result<T, DbError> {
        self.optional(sql).await?.ok_or(DbError::NoRow)
    }

    /// Runs a statement, and returns its first row, if there is one.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`all`](Self::all).
    pub async fn optional<T: FromRow>(&mut self, sql: Sql) -> Result<Option<T>, DbError> {
        self.query(sql).await?.decode().next().transpose()
    }

    /// Runs a statement, and returns its rows.
    ///
    /// # Errors
    ///
    /// Returns an error if the database rejects the statement or is not available, or if a row is
    /// not a `T`.
    pub async fn all<T: FromRow>(&mut self, sql: Sql) -> Result<Vec<T>, DbError> {
        self.query(sql).await?.decode().collect()
    }

    /// Takes the advisory lock with this name, waiting for any other transaction that holds it. The
    /// lock is released when the transaction ends. Use it where there is no row to lock.
    ///
    /// # Errors
    ///
    /// Returns [`DbError::Timeout`] if the lock does not become free in time.
    pub async fn lock(&mut self, name: &str) -> Result<(), DbError> {
        if self.dialect == Dialect::Postgres {
            let lock = "select 1 from pg_advisory_xact_lock(hashtextextended(:name, 0))";
            self.execute(sql!(lock, name)).await?;
        }
        Ok(())
    }

    /// Runs `hook` after a successful commit, even if the caller has been canceled by then. Use a
    /// hook to invalidate a cache or to wake a worker. The hook must not block.
    pub fn after_commit(&mut self, hook: impl FnOnce() + Send + 'static) {
        self.commands.send(Command::AfterCommit(Box::new(hook))).ok();
    }

    /// Commits, and returns when the changes are durable.
    ///
    /// With SQLite, a transaction can read changes whose group commit is still under way, and which
    /// are thus not durable yet. If you acknowledge a request because of what you have read, as
    /// when you recognize a retry, commit even if you have changed nothing.
    ///
    /// # Errors
    ///
    /// Returns an error if a statement or the commit has failed. After [`DbError::Unavailable`] and
    /// [`DbError::Timeout`], the commit may have happened.
    pub async fn commit(self) -> Result<(), DbError> {
        self.commands.send(Command::Commit).ok();
        self.outcome.await.map(drop)
    }

    /// Rolls the transaction back. Unlike dropping it, this waits until its locks are released.
    pub async fn rollback(self) {
        drop(self.commands);
        self.outcome.await.ok();
    }

    async fn query(&mut self, sql: Sql) -> Result<Output, DbError> {
        self.run(self.dialect.translate(sql)?).await
    }

    pub(super) async fn run(&mut self, statement: Statement) -> Result<Output, DbError> {
        let (reply, output) = oneshot::channel();
        self.commands.send(Command::Run(statement, reply)).ok();

        match output.await {
            Ok(output) => Ok(output),
            // The transaction's task has dropped the reply channel. We have not committed, so the
            // task must have ended with an error. Return that error.
            Err(_) => self.outcome.clone().await,
        }
    }
}

impl fmt::Debug for Tx {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tx").field("dialect", &self.dialect).finish_non_exhaustive()
    }
}
