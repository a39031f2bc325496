//! A simulated connection pool, which a cache's loads share with uncached queries.

use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::service::{MS, SECOND};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    /// A query that gets its connection during the fault never gets an answer, and holds the
    /// connection until the query is canceled.
    Failover,
    /// A query waits for the end of the fault.
    LockedTable,
    /// A quarter of the keys are on a separate server, which hangs. Their queries do not use this
    /// pool.
    HungShard,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Database {
    pub(super) connections: u32,
    pub(super) query_time: Duration,
    /// Whether a canceled query keeps its connection and runs to its end, as in PostgreSQL.
    pub(super) finishes_canceled_queries: bool,
    pub(super) fault: Fault,
    pub(super) fault_time: Duration,
}

#[derive(Clone)]
pub(super) struct Pool {
    database: Database,
    connections: Arc<Semaphore>,
    fault: Range<Instant>,
}

impl Pool {
    /// Connects to a database whose fault begins after a minute.
    pub(super) fn new(database: Database) -> Self {
        let start = Instant::now() + 60 * SECOND;
        Self {
            database,
            connections: Arc::new(Semaphore::new(database.connections as usize)),
            fault: start..start + database.fault_time,
        }
    }

    pub(super) async fn query(&self, key: u32) {
        if self.has(Fault::HungShard) && is_on_hung_shard(key) {
            pending::<()>().await;
        }

        let connection = Arc::clone(&self.connections).acquire_owned().await.unwrap();
        if self.has(Fault::Failover) {
            pending::<()>().await;
        }

        let start = if self.has(Fault::LockedTable) { self.fault.end } else { Instant::now() };
        let end = start + self.database.query_time;
        let work = async move {
            sleep_until(end).await;
            drop(connection);
        };

        if self.database.finishes_canceled_queries {
            tokio::spawn(work).await.unwrap();
        } else {
            work.await;
        }
    }

    /// Sends uncached queries until a minute after the fault. Returns the time from the end of the
    /// fault to the last query that timed out.
    pub(super) async fn time_to_recover(&self, request_timeout: Duration) -> Duration {
        let mut recovery = Duration::ZERO;
        while self.fault.end.elapsed() < 60 * SECOND {
            if timeout(request_timeout, self.query(1)).await.is_err() {
                recovery = self.fault.end.elapsed();
            }
            sleep((10 * self.database.query_time).max(100 * MS)).await;
        }
        recovery
    }

    fn has(&self, fault: Fault) -> bool {
        self.database.fault == fault && self.fault.contains(&Instant::now())
    }
}

pub(super) fn is_on_hung_shard(key: u32) -> bool {
    key.is_multiple_of(4)
}
