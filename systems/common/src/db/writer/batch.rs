//! One SQLite transaction that carries the writes of many clients. Each write after the first runs
//! in a savepoint, so that it can be undone on its own.

use std::sync::Arc;

use tokio::sync::oneshot;

use crate::db::connection::{Connection, Connector};
use crate::db::work::{Finished, Work};
use crate::db::{DbError, Limits};
use crate::disk;

pub(super) struct Batch {
    connector: Arc<Connector>,
    connection: Option<Connection>,
    /// Whether a transaction has writes that are not committed.
    is_open: bool,
    /// Whether the savepoint of the last write still exists. It is released together with the next
    /// write or the commit, which saves one round trip to SQLite's thread.
    has_savepoint: bool,
    subscribers: Vec<oneshot::Sender<Result<(), DbError>>>,
}

impl Batch {
    pub(super) fn new(connector: &Arc<Connector>) -> Self {
        let connector = Arc::clone(connector);
        Self {
            connector,
            connection: None,
            is_open: false,
            has_savepoint: false,
            subscribers: Vec::new(),
        }
    }

    /// Runs a write as part of the batch, and undoes it if it fails. `is_last` means that no other
    /// write is waiting.
    pub(super) async fn add(
        &mut self,
        work: Work,
        limits: Limits,
        is_last: bool,
    ) -> Result<Finished, DbError> {
        let may_grow = self.free_bytes() >= limits.disk_reserve;
        let needs_no_transaction = match &work {
            Work::Statement(statement) if statement.is_maintenance() => {
                self.commit().await;
                true
            }
            Work::Statement(_) => is_last && may_grow && !self.is_open,
            Work::Transaction(_) => false,
        };

        let connection = match self.connection.take() {
            Some(connection) if self.is_open || connection.is_usable() => connection,
            _ => self.connector.connect().await?,
        };
        let connection = self.connection.insert(connection);
        connection.set_timeout(limits.timeout).await?;

        if needs_no_transaction {
            return work.run(connection).await;
        }

        let result = if self.is_open {
            let follows_savepoint = std::mem::replace(&mut self.has_savepoint, true);
            in_savepoint(work, connection, may_grow, follows_savepoint).await
        } else {
            // Take the write lock up front. If the transaction started with a read, and another
            // process then wrote, our first write would fail at once instead of waiting.
            connection.script("begin immediate").await?;
            run(work, connection, may_grow).await.map(Ok)
        };

        match &result {
            Ok(_) => self.is_open = true,
            Err(error) => self.fail(error).await,
        }
        result?
    }

    /// Returns a receiver for the result of the next commit, or `None` if there is nothing to
    /// commit.
    pub(super) fn subscribe(&mut self) -> Option<oneshot::Receiver<Result<(), DbError>>> {
        self.is_open.then(|| {
            let (sender, receiver) = oneshot::channel();
            self.subscribers.push(sender);
            receiver
        })
    }

    pub(super) async fn commit(&mut self) {
        if self.is_open
            && let Some(connection) = &mut self.connection
        {
            match connection.script("commit").await {
                Ok(_) => self.end(&Ok(())),
                Err(error) => self.fail(&error).await,
            }
        }
    }

    /// Rolls back all writes of the batch.
    async fn fail(&mut self, error: &DbError) {
        // The rollback can fail, for example if SQLite has already rolled back by itself. Drop the
        // connection then, because a new one is in a known state.
        if let Some(connection) = &mut self.connection
            && connection.script("rollback").await.is_err()
        {
            self.connection = None;
        }

        // The error may belong to just one write, as with a duplicate key. Report a general failure
        // to the other writes, so that they do not mistake that error for their own.
        self.end(&Err(match error {
            DbError::DiskFull => DbError::DiskFull,
            _ => DbError::unavailable(format!("the group commit has failed: {error}")),
        }));
    }

    fn end(&mut self, result: &Result<(), DbError>) {
        self.is_open = false;
        self.has_savepoint = false;
        for subscriber in self.subscribers.drain(..) {
            subscriber.send(result.clone()).ok();
        }
    }

    /// Returns the free disk space, or `u64::MAX` if it is unknown. In that case, `disk_reserve` is
    /// not enforced, but SQLite still reports a full disk.
    fn free_bytes(&self) -> u64 {
        self.connector.file().and_then(|file| disk::free_bytes(file).ok()).unwrap_or(u64::MAX)
    }
}

/// Runs a write in a savepoint of the open transaction. An inner error affects only this write. An
/// outer error means that the whole transaction has ended, as can happen with a full disk or an
/// interrupted statement.
async fn in_savepoint(
    work: Work,
    connection: &mut Connection,
    may_grow: bool,
    follows_savepoint: bool,
) -> Result<Result<Finished, DbError>, DbError> {
    let begin =
        if follows_savepoint { "release write; savepoint write" } else { "savepoint write" };
    connection.script(begin).await?;

    match run(work, connection, may_grow).await {
        Ok(finished) => Ok(Ok(finished)),
        Err(error) => match connection.script("rollback to write").await {
            Ok(_) => Ok(Err(error)),
            Err(_) => Err(error),
        },
    }
}

/// Runs a write. If `may_grow` is false, the write must not make the database file larger, or it
/// fails. Deleting rows and reusing the pages that deletions have freed is still allowed.
async fn run(work: Work, connection: &mut Connection, may_grow: bool) -> Result<Finished, DbError> {
    if may_grow {
        return work.run(connection).await;
    }

    let before: u64 = connection.ask("pragma page_count").await?;
    let finished = work.run(connection).await?;
    if connection.ask::<u64>("pragma page_count").await? > before {
        return Err(DbError::DiskFull.counted());
    }
    Ok(finished)
}
