//! The connection pool. It has no size of its own, because each connection in use needs a permit of a fair bulkhead.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use voussoir::breaker::Bulkhead;

use super::connection::{Connection, Connector};
use super::work::{self, MAX_WAIT, Outcome, Work};
use super::{DbError, Dialect, Limits, Output};

/// A connection that has worked this recently is not pinged, so a busy node spends no round trips on pings.
const TRUSTED_FOR: Duration = Duration::from_millis(500);

/// After this time without work, a connection is closed, so that other nodes can have it.
const MAX_IDLE: Duration = Duration::from_secs(30);

/// How long a server without a free connection is not asked again. PostgreSQL starts a process for each attempt.
const FULL_FOR: Duration = Duration::from_secs(1);

const SERVER_IS_FULL: &str =
    "PostgreSQL has no free connection: lower `--store-connections`, or raise the server's limit";

pub(super) struct Pool {
    pub(super) connector: Arc<Connector>,
    /// The most recently used connection is last.
    idle: Mutex<Vec<Connection>>,
    returned: Notify,
    /// No connection is opened before this time.
    full_until: Mutex<Instant>,
    /// While the server is full, the holder of this lock gets the next connection. It is granted in the order of arrival.
    next_in_line: tokio::sync::Mutex<()>,
}

impl Pool {
    pub(super) fn new(connector: &Arc<Connector>) -> Arc<Self> {
        Arc::new(Self {
            connector: Arc::clone(connector),
            idle: Mutex::default(),
            returned: Notify::new(),
            full_until: Mutex::new(Instant::now()),
            next_in_line: tokio::sync::Mutex::default(),
        })
    }

    /// Waits for the client's turn, and starts the work.
    pub(super) async fn start(
        self: &Arc<Self>,
        turns: &Bulkhead,
        work: Work,
        limits: Limits,
    ) -> Result<Outcome, DbError> {
        let deadline = Instant::now() + MAX_WAIT;
        let turn = work::take_turn(turns).await?;
        let pool = Arc::clone(self);

        Ok(work::spawn(async move {
            let _turn = turn;
            let mut connection = pool.take(deadline).await?;
            connection.set_timeout(limits.timeout).await?;

            let result = run(work, &mut connection).await;
            if connection.is_usable() {
                pool.idle.lock().push(connection);
                pool.returned.notify_one();
            }
            result
        }))
    }

    /// Returns a connection that the caller keeps. If the server is full, it is one of the pool's, because requests
    /// could otherwise lock the health check out after a restart of the server.
    pub(super) async fn dedicated(&self) -> Result<Connection, DbError> {
        match self.connector.connect_anyway().await {
            Err(error) if error.is_connection_limit() => self.take(Instant::now() + MAX_WAIT).await,
            result => result,
        }
    }

    /// Closes the connections that have been idle for long. One stays, because the server may not grant another one.
    pub(super) fn shrink(&self) {
        let mut idle = self.idle.lock();
        while idle.len() > 1 && idle[0].idle_for() > MAX_IDLE {
            idle.remove(0);
        }
    }

    /// Returns an idle or a new connection. If the server is full, waits until the deadline for one that is in use.
    async fn take(&self, deadline: Instant) -> Result<Connection, DbError> {
        if !self.is_server_full()
            && let Some(connection) = self.try_take().await?
        {
            return Ok(connection);
        }

        let too_late = |_| DbError::unavailable(SERVER_IS_FULL).counted();
        timeout_at(deadline, self.wait_in_line()).await.map_err(too_late)?
    }

    async fn wait_in_line(&self) -> Result<Connection, DbError> {
        let _next = self.next_in_line.lock().await;
        loop {
            if let Some(connection) = self.try_take().await? {
                return Ok(connection);
            }

            let next_attempt = *self.full_until.lock();
            _ = timeout_at(next_attempt, self.returned.notified()).await;
        }
    }

    /// Returns `None` if no connection is idle, and the server is full.
    async fn try_take(&self) -> Result<Option<Connection>, DbError> {
        loop {
            let Some(mut connection) = self.idle.lock().pop() else { break };
            if connection.is_usable() && self.is_alive(&mut connection).await {
                return Ok(Some(connection));
            }
        }
        if self.is_server_full() {
            return Ok(None);
        }

        match self.connector.connect().await {
            Err(error) if error.is_connection_limit() => {
                if !self.is_server_full() {
                    *self.full_until.lock() = Instant::now() + FULL_FOR;
                    tracing::warn!("{SERVER_IS_FULL}");
                }
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    fn is_server_full(&self) -> bool {
        Instant::now() < *self.full_until.lock()
    }

    async fn is_alive(&self, connection: &mut Connection) -> bool {
        self.connector.dialect() == Dialect::Sqlite
            || connection.idle_for() < TRUSTED_FOR
            || connection.ask::<i64>("select 1").await.is_ok()
    }
}

async fn run(work: Work, connection: &mut Connection) -> Result<Output, DbError> {
    // A single statement is a transaction by itself.
    if let Work::Statement(statement) = work {
        return connection.run(statement).await;
    }

    connection.script("begin").await?;
    match work.run(connection).await {
        Ok(finished) => {
            connection.script("commit").await?;
            Ok(finished.committed())
        }
        Err(error) => {
            if connection.script("rollback").await.is_err() {
                connection.close();
            }
            Err(error)
        }
    }
}
