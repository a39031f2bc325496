//! The only connection that writes to SQLite.
//!
//! Clients take turns writing. A commit has to wait for the disk, so concurrent writes share one
//! commit (group commit).
//!
//! Turns go to the client that has used the least time. A commit serves many clients, so it takes a
//! turn of its own instead of being charged to one of them. Otherwise, a client that was charged
//! for a disk stall would have to wait until every other client had used as much time: with 100
//! busy clients, a stall of 0.1 s would delay that client by 10 s.

mod batch;
mod slow;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};
use voussoir::breaker::{Bulkhead, BulkheadError, BulkheadPermit};

use self::batch::Batch;
use self::slow::SlowClients;
use super::connection::Connector;
use super::work::{self, MAX_WAIT, Outcome, Work};
use super::{DbError, Limits, Output};
use crate::client::Client;
use crate::disk;

/// How long a finished write waits for other writes to join its commit.
const MAX_COMMIT_DELAY: Duration = Duration::from_millis(20);

pub(super) struct Writer {
    turns: Bulkhead,
    /// A handle to the same bulkhead as `turns`, with a higher priority, so that commits go first.
    commit_turns: Bulkhead,
    /// The open transaction. The only tasks that wait for this lock are the write that has the
    /// current turn, and writes that are ready to commit.
    batch: tokio::sync::Mutex<Batch>,
    slow: Mutex<SlowClients>,
}

impl Writer {
    pub(super) fn new(connector: &Arc<Connector>) -> Arc<Self> {
        let batch = tokio::sync::Mutex::new(Batch::new(connector));
        let commit_turns = work::turns(1);
        let turns = commit_turns.with_priority(1);
        Arc::new(Self { turns, commit_turns, batch, slow: Mutex::default() })
    }

    /// Waits for the client's turn, and starts the work.
    pub(super) async fn start(
        self: &Arc<Self>,
        work: Work,
        mut limits: Limits,
    ) -> Result<Outcome, DbError> {
        if disk::may_use_reserve() {
            limits.disk_reserve = 0;
        }

        let client = Client::current();
        let turn = self.take_turn(client.as_ref()).await?;
        Ok(work::spawn(Arc::clone(self).write(work, limits, client, turn)))
    }

    async fn take_turn(&self, client: Option<&Client>) -> Result<BulkheadPermit, DbError> {
        let deadline = Instant::now() + MAX_WAIT;
        let mut turn = work::take_turn(&self.turns).await?;

        loop {
            let Some(end) = self.slow.lock().pause_of(client, Instant::now()) else {
                return Ok(turn);
            };
            drop(turn);

            let next_turn = async {
                sleep_until(end).await;
                work::take_turn(&self.turns).await
            };
            let too_late = |_| DbError::Busy(BulkheadError::ShareUsedUp).counted();
            turn = tokio::time::timeout_at(deadline, next_turn).await.map_err(too_late)??;
        }
    }

    async fn write(
        self: Arc<Self>,
        work: Work,
        limits: Limits,
        client: Option<Client>,
        turn: BulkheadPermit,
    ) -> Result<Output, DbError> {
        let mut batch = self.batch.lock().await;

        // Commit the batch before a slow client's write begins. Otherwise, the finished writes in
        // the batch would wait for the slow write, and would even be rolled back if SQLite
        // interrupted that write.
        let is_slow = self.slow.lock().contains(client.as_ref(), Instant::now());
        if is_slow {
            batch.commit().await;
        }

        let started = Instant::now();
        let result = batch.add(work, limits, self.turns.waiting() == 0).await;
        self.slow.lock().record(client, started, Instant::now());

        // Even a failed write waits for the commit, because its error may be due to an earlier
        // write in the batch that is not durable yet.
        let commit = batch.subscribe();
        let is_due = self.turns.waiting() == 0 || started.elapsed() >= MAX_COMMIT_DELAY;
        drop(batch);
        drop(turn);

        if let Some(commit) = commit {
            self.wait_for(commit, is_due).await?;
        }
        Ok(result?.committed())
    }

    /// Waits until the batch is committed. If `is_due` is set, commits the batch without delay.
    /// Otherwise, waits up to `MAX_COMMIT_DELAY` for a later write to commit the batch, and commits
    /// it only if none does.
    async fn wait_for(
        &self,
        mut commit: oneshot::Receiver<Result<(), DbError>>,
        is_due: bool,
    ) -> Result<(), DbError> {
        let own_turn = async {
            if !is_due {
                sleep(MAX_COMMIT_DELAY).await;
            }
            // Take the bulkhead's only permit for the commit. If a client held that permit while it
            // waited for the commit, the bulkhead would count the wait as that client's usage. The
            // permit only serves fairness, so commit even if the bulkhead refuses it.
            let turn = self.commit_turns.acquire_async().await;
            (self.batch.lock().await, turn)
        };

        let result = tokio::select! {
            biased;
            result = &mut commit => result,
            (mut batch, _turn) = own_turn => {
                batch.commit().await;
                commit.await
            }
        };
        result.map_err(DbError::unavailable)?
    }
}
