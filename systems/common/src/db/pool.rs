//! The connection pool. It needs no size limit, because a statement or a transaction must get a
//! permit from a fair bulkhead before it takes a connection.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use voussoir::breaker::Bulkhead;

use super::connection::{Connection, Connector};
use super::work::{self, MAX_WAIT, Outcome, Work};
use super::{DbError, Dialect, Limits, Output};

/// If a connection has worked within this time, it is reused without a ping, so a busy node spends
/// no round trips on pings.
const TRUSTED_FOR: Duration = Duration::from_millis(500);

/// How long a connection can be idle before the pool closes it, so that other nodes can use its
/// slot on the database server.
const MAX_IDLE: Duration = Duration::from_secs(30);

/// How long to wait before connecting again after the server has hit its connection limit. Attempts
/// are not free, because PostgreSQL starts a process for each one.
const FULL_FOR: Duration = Duration::from_secs(1);

const SERVER_IS_FULL: &str =
    "PostgreSQL has no free connection: lower `--store-connections`, or raise the server's limit";

pub(super) struct Pool {
    pub(super) connector: Arc<Connector>,
    /// The idle connections, with the most recently used one last.
    idle: Mutex<Vec<Connection>>,
    returned: Notify,
    /// The time until which the pool assumes that the server is at its connection limit. Until
    /// then, only `dedicated` tries to open a new connection.
    full_until: Mutex<Instant>,
    /// The queue for connections while the server is full. Whoever holds this lock gets the next
    /// connection, and tokio grants the lock in the order of arrival.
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

    /// Waits for a permit from the bulkhead `turns`, and then starts the work in its own task.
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

    /// Opens a connection that the caller keeps, as the health check does. If the server is at its
    /// connection limit, takes a connection from the pool instead. Without that fallback, requests
    /// could use up all connections after a server restart, and lock the health check out.
    pub(super) async fn dedicated(&self) -> Result<Connection, DbError> {
        match self.connector.connect_anyway().await {
            Err(error) if error.is_connection_limit() => self.take(Instant::now() + MAX_WAIT).await,
            result => result,
        }
    }

    /// Closes the connections that have been idle for longer than `MAX_IDLE`. Keeps the last idle
    /// connection open, because the server may refuse to open another.
    pub(super) fn shrink(&self) {
        let mut idle = self.idle.lock();
        while idle.len() > 1 && idle[0].idle_for() > MAX_IDLE {
            idle.remove(0);
        }
    }

    /// Returns an idle connection or opens a new one. If the server is at its connection limit,
    /// waits until `deadline` for a connection to be returned to the pool.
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

    /// Returns an idle connection or opens a new one. Returns `None` if no connection is idle and
    /// the server is at its connection limit.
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
    // A single statement is atomic by itself, so it needs no `begin` and `commit`.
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
