//! The health check, which detects an outage even if there is no traffic.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::connection::Connection;
use super::pool::Pool;
use super::{DbError, Dialect, Statement};

pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// The statement that makes PostgreSQL end the session after 5 s without activity, so that a node
/// that has gone silent loses its session. It does nothing before version 14, which added the
/// setting.
pub(super) const END_IF_SILENT: &str =
    "select set_config(name, '5s', false) from pg_settings where name = 'idle_session_timeout'";

const COUNT_NODES: &str = "select count(*) from pg_stat_activity \
                           where datname = current_database() \
                           and application_name = 'health check'";

/// The databases that this process has opened.
static ALL: Mutex<Vec<Weak<Health>>> = Mutex::new(Vec::new());

/// Returns whether each open database of this process [is up](super::Db::is_up).
pub fn all_up() -> bool {
    all().iter().all(|health| health.is_up())
}

pub(super) fn all() -> Vec<Arc<Health>> {
    let mut all = ALL.lock();
    all.retain(|health| health.strong_count() > 0);
    all.iter().filter_map(Weak::upgrade).collect()
}

pub(super) struct Health {
    is_up: AtomicBool,
    nodes: AtomicU64,
    /// Whether another node has locked the database while this node was disconnected. This can only
    /// happen if at least one of the two nodes runs without `--redis`.
    is_displaced: AtomicBool,
}

impl Health {
    /// Creates the health state. For PostgreSQL, also starts a task that runs until `closed` is
    /// canceled. The task checks the database on `connection`, reconnects after errors, and closes
    /// idle connections in the pool.
    pub(super) fn watch(
        pool: &Arc<Pool>,
        connection: Connection,
        closed: &CancellationToken,
    ) -> Arc<Self> {
        let health =
            Arc::new(Self { is_up: true.into(), nodes: 1.into(), is_displaced: false.into() });
        ALL.lock().push(Arc::downgrade(&health));

        if pool.connector.dialect() == Dialect::Postgres {
            let checks = Arc::clone(&health).keep_checking(Arc::clone(pool), connection);
            tokio::spawn(closed.clone().run_until_cancelled_owned(checks));
        }
        health
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Relaxed)
    }

    /// Returns how many nodes use the database.
    pub(super) fn nodes(&self) -> u64 {
        self.nodes.load(Ordering::Relaxed)
    }

    pub(super) fn is_displaced(&self) -> bool {
        self.is_displaced.load(Ordering::Relaxed)
    }

    /// Records whether another node has locked this node out of the database, and returns the
    /// previous value.
    pub(super) fn set_displaced(&self, is_displaced: bool) -> bool {
        self.is_displaced.swap(is_displaced, Ordering::Relaxed)
    }

    async fn keep_checking(self: Arc<Self>, pool: Arc<Pool>, first: Connection) {
        let mut connection = Ok(first);
        loop {
            let error = match connection {
                Ok(connection) => self.check_until_error(&pool, connection).await,
                Err(error) => error,
            };
            if self.is_up.swap(false, Ordering::Relaxed) {
                tracing::error!(%error, "the database is down");
            }

            tokio::time::sleep(INTERVAL / 4).await;
            connection = pool.dedicated().await;
        }
    }

    async fn check_until_error(&self, pool: &Pool, mut connection: Connection) -> DbError {
        let announce = format!("set application_name = 'health check'; {END_IF_SILENT}");
        if let Err(error) = connection.check(Statement::script(announce)).await {
            return error;
        }

        loop {
            match connection.ask(COUNT_NODES).await {
                Ok(nodes) => self.nodes.store(nodes, Ordering::Relaxed),
                Err(error) => return error,
            }
            if !self.is_up.swap(true, Ordering::Relaxed) {
                tracing::info!("the database is up again");
            }

            pool.shrink();
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
