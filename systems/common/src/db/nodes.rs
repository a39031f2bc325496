//! The claim that gives a node without Redis exclusive use of the database.
//!
//! The claim is a read-write lock: nodes with Redis share it, and a node without Redis holds it
//! exclusively. We use a lock rather than a row, because a lock is released when the process that
//! holds it ends.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::connection::Connection;
use super::health::{END_IF_SILENT, Health, INTERVAL};
use super::pool::Pool;
use super::{DbError, Statement};
use crate::Error;

pub(super) const CONFLICT: &str = "another node uses this database, and at least one of the two \
                                   has no `--redis`: stop the other node, \
                                   or give `--redis` to both";

/// How long a starting node waits for the lock on the database. This is longer than the 5 s for
/// which PostgreSQL keeps the lock of a node that has stopped responding.
const JOIN_TIMEOUT: Duration = Duration::from_secs(8);

enum Claim {
    File { _locked: File },
    Session(Connection),
}

pub(super) async fn join(
    pool: &Arc<Pool>,
    health: &Arc<Health>,
    has_redis: bool,
    closed: &CancellationToken,
) -> Result<(), Error> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    let claim = loop {
        match try_claim(pool, has_redis).await? {
            Some(claim) => break claim,
            None if Instant::now() < deadline => sleep(INTERVAL / 4).await,
            None => return Err(CONFLICT.into()),
        }
    };

    let keep = keep(claim, Arc::clone(pool), Arc::clone(health), has_redis);
    tokio::spawn(closed.clone().run_until_cancelled_owned(keep));
    Ok(())
}

/// Holds the lock on the database (the claim), and takes it again if the connection that holds it
/// breaks.
async fn keep(claim: Claim, pool: Arc<Pool>, health: Arc<Health>, has_redis: bool) {
    let mut claim = Some(claim);
    loop {
        match &mut claim {
            Some(Claim::File { .. }) => std::future::pending().await,
            Some(Claim::Session(connection)) => {
                while connection.ask::<i64>("select 1").await.is_ok() {
                    sleep(INTERVAL).await;
                }
            }
            None => sleep(INTERVAL / 4).await,
        }
        drop(claim.take());

        // After an error, we do not know whether another node has the lock. So do not call
        // `set_displaced`, and try again in the next iteration.
        if let Ok(new) = try_claim(&pool, has_redis).await {
            claim = new;
            let was_displaced = health.set_displaced(claim.is_none());
            if claim.is_none() && !was_displaced {
                tracing::error!("rejecting writes: {CONFLICT}");
            }
        }
    }
}

async fn try_claim(pool: &Arc<Pool>, has_redis: bool) -> Result<Option<Claim>, DbError> {
    if let Some(database) = pool.connector.file() {
        return lock_file(database, has_redis).map_err(DbError::unavailable);
    }

    let mut connection = pool.dedicated().await?;
    connection.check(Statement::script(END_IF_SILENT)).await?;

    // Use an advisory lock with two keys, which cannot collide with the single-key locks that
    // `Tx::lock` takes.
    let lock = if has_redis {
        "select pg_try_advisory_lock_shared(1, 1)"
    } else {
        "select pg_try_advisory_lock(1, 1)"
    };
    let is_locked: bool = connection.ask(lock).await?;
    Ok(is_locked.then_some(Claim::Session(connection)))
}

/// Takes the claim by locking a separate file next to the database. Do not lock the database file
/// itself, because closing a second handle to it would release SQLite's own locks.
fn lock_file(database: &Path, has_redis: bool) -> std::io::Result<Option<Claim>> {
    let mut path = database.canonicalize()?.into_os_string();
    path.push("-nodes");
    let file = File::create(path)?;

    match if has_redis { file.try_lock_shared() } else { file.try_lock() } {
        Ok(()) => Ok(Some(Claim::File { _locked: file })),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}
