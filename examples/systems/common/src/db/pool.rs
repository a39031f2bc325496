//! A connection pool with a fair queue.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use voussoir::breaker::Bulkhead;

use super::connection::{Connection, Connector};
use super::work::{self, Outcome, Work};
use super::{DbError, Dialect, Limits, Output};

/// A connection that has worked this recently is not pinged, so a busy node spends no round trips on pings.
const TRUSTED_FOR: Duration = Duration::from_millis(500);

pub(super) struct Pool {
    connector: Arc<Connector>,
    turns: Bulkhead,
    /// The most recently used connection is last.
    idle: Mutex<Vec<Connection>>,
}

impl Pool {
    pub(super) fn new(connector: &Arc<Connector>, size: u32) -> Arc<Self> {
        let connector = Arc::clone(connector);
        Arc::new(Self { connector, turns: work::turns(size), idle: Mutex::default() })
    }

    /// Waits for the client's turn, and starts the work.
    pub(super) async fn start(
        self: &Arc<Self>,
        work: Work,
        limits: Limits,
    ) -> Result<Outcome, DbError> {
        let turn = work::take_turn(&self.turns).await?;
        let pool = Arc::clone(self);

        Ok(work::spawn(async move {
            let _turn = turn;
            let mut connection = pool.take().await?;
            connection.set_timeout(limits.timeout).await?;

            let result = run(work, &mut connection).await;
            if connection.is_usable() {
                pool.idle.lock().push(connection);
            }
            result
        }))
    }

    async fn take(&self) -> Result<Connection, DbError> {
        loop {
            let Some(mut connection) = self.idle.lock().pop() else {
                return self.connector.connect().await;
            };
            if connection.is_usable() && self.is_alive(&mut connection).await {
                return Ok(connection);
            }
        }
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
