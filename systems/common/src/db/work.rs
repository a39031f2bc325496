//! What a client does with a connection: one statement, or one transaction.
//!
//! The work runs in its own task, which holds the connection and the bulkhead permit. So even if
//! the caller drops its future, the running statement finishes, and a transaction that the caller
//! has not committed is rolled back. The time that the statement and the rollback take counts
//! against the client's share of the database.

use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tracing::Instrument;
use voussoir::breaker::{Bulkhead, BulkheadPermit};

use super::connection::{Connection, idle_timeout};
use super::{DbError, Output, Statement, metrics};
use crate::client::Client;

/// The maximum time that a client waits for its turn to use a database connection.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(10);

/// A future for the result of a statement or transaction that has started.
pub(super) type Outcome = BoxFuture<'static, Result<Output, DbError>>;

pub(super) type Hook = Box<dyn FnOnce() + Send>;

pub(super) enum Work {
    Statement(Statement),
    Transaction(mpsc::UnboundedReceiver<Command>),
}

/// A command that a [`Tx`](super::Tx) sends to its task. Closing the channel rolls the transaction
/// back.
pub(super) enum Command {
    /// Runs a statement. If it fails, no reply is sent, and the [`Outcome`] has the error.
    Run(Statement, oneshot::Sender<Output>),
    AfterCommit(Hook),
    Commit,
}

/// The result of a statement or transaction that has run but is not committed yet, and the hooks to
/// call after the commit.
#[derive(Default)]
pub(super) struct Finished {
    output: Output,
    hooks: Vec<Hook>,
}

impl Work {
    pub(super) fn transaction() -> (mpsc::UnboundedSender<Command>, Self) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (sender, Self::Transaction(receiver))
    }

    /// Runs the statement or the transaction's statements. The caller must begin the transaction,
    /// and roll it back after an error.
    pub(super) async fn run(self, connection: &mut Connection) -> Result<Finished, DbError> {
        let mut finished = Finished::default();
        let mut commands = match self {
            Self::Statement(statement) => {
                return Ok(Finished { output: connection.run(statement).await?, ..finished });
            }
            Self::Transaction(commands) => commands,
        };

        loop {
            match timeout(idle_timeout(connection.timeout()), commands.recv()).await {
                Ok(Some(Command::Run(statement, reply))) => {
                    reply.send(connection.run(statement).await?).ok();
                }
                Ok(Some(Command::AfterCommit(hook))) => finished.hooks.push(hook),
                Ok(Some(Command::Commit)) => return Ok(finished),
                Ok(None) => return Err(DbError::invalid("the transaction was rolled back")),
                Err(_) => return Err(DbError::Timeout.counted()),
            }
        }
    }
}

impl Finished {
    pub(super) fn committed(self) -> Output {
        for hook in self.hooks {
            hook();
        }
        self.output
    }
}

/// Creates the bulkhead in which clients take turns using this many connections.
pub(super) fn turns(connections: u32) -> Bulkhead {
    // Make the queue as long as the HTTP server's, so that a short burst does not overflow it. Load
    // is then shed by the `MAX_WAIT` timeout instead.
    Bulkhead::builder(connections).queue(4096, MAX_WAIT).build()
}

/// Waits until it is the current client's turn to use a database connection.
pub(super) async fn take_turn(turns: &Bulkhead) -> Result<BulkheadPermit, DbError> {
    let started = Instant::now();
    let turn = match Client::current() {
        Some(client) => turns.for_key(&client).acquire_async().await,
        None => turns.acquire_async().await,
    };

    metrics::record_wait(started.elapsed());
    turn.map_err(|error| DbError::Busy(error).counted())
}

pub(super) fn spawn(
    work: impl Future<Output = Result<Output, DbError>> + Send + 'static,
) -> Outcome {
    let task = tokio::spawn(work.in_current_span());
    task.map(|joined| joined.map_err(DbError::unavailable)?).boxed()
}
