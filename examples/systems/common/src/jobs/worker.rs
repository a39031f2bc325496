//! Leases the jobs of one queue, runs them, and stores how they ended.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use serde::de::DeserializeOwned;
use sqlx::{FromRow, any::AnyRow};
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use super::clock::timed;
use super::job::{Job, add};
use super::work::{Failed, Work};
use crate::store::{Store, StoreError};
use crate::time::millis;

/// The largest number of jobs that one statement leases.
const BATCH: usize = 32;

/// The time between two looks at a queue, if nothing wakes the worker.
const POLL: Duration = Duration::from_secs(1);

pub(super) struct Worker<'a> {
    pub(super) store: &'a Store,
    pub(super) queue: &'static str,
    pub(super) work: Work,
}

impl Worker<'_> {
    /// Runs jobs forever. Leases only as many as can start at once, so other nodes get the rest.
    pub(super) async fn run<T, F, E>(&self, added: &Notify, run: impl Fn(T, Job) -> F)
    where
        T: DeserializeOwned,
        F: Future<Output = Result<(), E>>,
        E: fmt::Display,
    {
        let free = Semaphore::new(self.work.workers);
        let (sender, mut leased) = mpsc::channel(BATCH);
        let lease = async {
            loop {
                drop(free.acquire().await);
                let wanted = free.available_permits().min(BATCH);
                let jobs = self.lease(wanted).await.unwrap_or_else(|error| {
                    tracing::warn!(%error, queue = self.queue, "cannot look for jobs");
                    Vec::new()
                });
                let found = free.forget_permits(jobs.len());
                for job in jobs {
                    drop(sender.send(job).await);
                }
                if found < wanted {
                    let _ = timeout(POLL, added.notified()).await;
                }
            }
        };
        let attempts = async {
            let mut running = FuturesUnordered::new();
            loop {
                tokio::select! {
                    Some((payload, job)) = leased.recv() => running.push(self.attempt(payload, job, &run)),
                    Some(()) = running.next() => free.add_permits(1),
                }
            }
        };
        tokio::join!(attempts, lease, self.follow_clock());
    }

    /// Takes jobs that are due, and returns them with their payloads.
    async fn lease(&self, count: usize) -> Result<Vec<(String, Job)>, StoreError> {
        const DUE: &str =
            "select id from jobs where queue = $1 and dead = 0 and due <= NOW order by due";
        // Look first, because a write of SQLite excludes all others.
        let due = timed(self.store, &format!("{DUE} limit 1")).bind(self.queue);
        if due.fetch_optional(self.store.pool()).await?.is_none() {
            return Ok(Vec::new());
        }
        // Without the array, PostgreSQL may run the inner query again and lease too many jobs.
        let (among, end) =
            self.store.pick(("in (", ")"), ("= any(array(", "for update skip locked))"));
        let update = format!(
            "update jobs set due = NOW + $2, scheduled = NOW, attempts = attempts + 1 \
             where id {among}{DUE} limit {count} {end} returning id, payload, attempts"
        );
        let update = timed(self.store, &update).bind(self.queue).bind(millis(self.work.lease));
        let rows = self.store.write(|connection| Box::pin(update.fetch_all(connection))).await?;
        let job = |row: &AnyRow| {
            let (id, payload, attempt): (String, String, i64) = FromRow::from_row(row)?;
            let attempt = u32::try_from(attempt).unwrap_or(u32::MAX);
            let is_last = attempt >= self.work.attempts;
            Ok((payload, Job { id, attempt, is_last, finished: Arc::default() }))
        };
        rows.iter().map(job).collect()
    }

    /// Runs a job, and stores the result.
    async fn attempt<T, F, E>(&self, payload: String, job: Job, run: &impl Fn(T, Job) -> F)
    where
        T: DeserializeOwned,
        F: Future<Output = Result<(), E>>,
        E: fmt::Display,
    {
        let attempt = async {
            // A worker that crashes does not store an error.
            if job.attempt > self.work.attempts {
                return Err("the worker crashed".to_owned());
            }
            let invalid = |error| format!("invalid payload: {error}");
            let attempt = run(serde_json::from_str(&payload).map_err(invalid)?, job.clone());
            match timeout(self.work.timeout, AssertUnwindSafe(attempt).catch_unwind()).await {
                Ok(Ok(result)) => result.map_err(|error| error.to_string()),
                Ok(Err(_)) => Err("the attempt panicked".to_owned()),
                Err(_) => Err("the attempt took too long".to_owned()),
            }
        };
        let result = tokio::select! {
            result = attempt => result,
            () = self.renew(&job) => return tracing::warn!(job.id, "another worker took over a job"),
        };
        let stored = match result {
            Ok(()) if job.is_finished() => Ok(()),
            Ok(()) => {
                let delete = sqlx::query("delete from jobs where id = $1").bind(job.id);
                self.store.execute(delete).await.map(drop)
            }
            Err(error) => self.fail(&payload, job, &error).await,
        };
        if let Err(error) = stored {
            tracing::warn!(%error, "cannot store the result of a job, so it will run again");
        }
    }

    /// Renews the lease again and again. Returns when another worker has the job.
    async fn renew(&self, job: &Job) {
        loop {
            sleep(self.work.lease / 3).await;
            let update =
                "update jobs set due = NOW + $3, scheduled = NOW where id = $1 and attempts = $2";
            let update =
                timed(self.store, update).bind(job.id.clone()).bind(i64::from(job.attempt));
            match self.store.execute(update.bind(millis(self.work.lease))).await {
                Ok(0) if !job.is_finished() => return,
                Ok(_) => {}
                Err(error) => tracing::warn!(%error, job.id, "cannot renew the lease of a job"),
            }
        }
    }

    /// Plans the next attempt or marks the job as dead, unless another worker has leased it since.
    async fn fail(&self, payload: &str, job: Job, error: &str) -> Result<(), StoreError> {
        tracing::warn!(error, queue = self.queue, job.id, job.attempt, "a job failed");
        // Errors quote other servers, and PostgreSQL cannot store the character 0.
        let error: String = error.chars().filter(|&c| c != '\0').take(2000).collect();
        let pause = if job.is_last { 0 } else { millis(self.work.backoff.delay(job.attempt)) };
        let update = "update jobs set due = NOW + $3, scheduled = NOW, dead = $4, error = $5 \
                      where id = $1 and attempts = $2";
        let update = timed(self.store, update).bind(job.id).bind(i64::from(job.attempt));
        let update = update.bind(pause).bind(i64::from(job.is_last)).bind(error.clone());
        let next = self.work.when_dead.filter(|_| job.is_last);
        let payload: serde_json::Value = serde_json::from_str(payload).unwrap_or_default();
        let write = self.store.write(move |connection| {
            Box::pin(async move {
                match (update.execute(&mut *connection).await?.rows_affected(), next) {
                    (1, Some(queue)) => add(connection, queue, &Failed { payload, error }).await,
                    _ => Ok(()),
                }
            })
        });
        write.await
    }

    /// Moves jobs back together with the clock. Otherwise, a clock that was a year ahead would leave jobs
    /// that wait for a year.
    async fn follow_clock(&self) {
        // The clock may have changed before the start.
        let mut latest = i64::MAX;
        loop {
            let update = "update jobs set due = due - scheduled + NOW, scheduled = NOW \
                          where queue = $1 and dead = 0 and due > NOW and scheduled > NOW";
            let move_back = || self.store.execute(timed(self.store, update).bind(self.queue));
            if let Ok(now) = self.store.now().await
                && (now >= latest || move_back().await.is_ok())
            {
                latest = now;
            }
            sleep(POLL).await;
        }
    }
}
