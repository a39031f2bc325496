//! One SQLite transaction that carries the writes of many clients, each in a savepoint.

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
    /// Whether the savepoint of the last write still exists. The next write or the commit releases it, which saves a
    /// handoff to SQLite's thread.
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

    /// Runs a write, and undoes it if it fails. `is_last` says that no other write waits.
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
            // A transaction that starts with a read fails immediately if another process writes.
            connection.script("begin immediate").await?;
            run(work, connection, may_grow).await.map(Ok)
        };

        match &result {
            Ok(_) => self.is_open = true,
            Err(error) => self.fail(error).await,
        }
        result?
    }

    /// Returns the result of the next commit, unless there is nothing to commit.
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
        // SQLite may have rolled back by itself. A new connection is in a known state either way.
        if let Some(connection) = &mut self.connection
            && connection.script("rollback").await.is_err()
        {
            self.connection = None;
        }

        // The cause belongs to one write, and must not look like the result of another.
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

    /// If the space is unknown, SQLite still reports a full disk.
    fn free_bytes(&self) -> u64 {
        self.connector.file().and_then(|file| disk::free_bytes(file).ok()).unwrap_or(u64::MAX)
    }
}

/// Runs a write after others. The inner error concerns only this write. The outer one has ended the transaction, as a
/// full disk or an interruption may.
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

/// Without `may_grow`, a write can still delete rows, and use the pages that deletions have freed.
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
