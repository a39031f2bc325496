//! Runs the jobs of one queue. Three loops run concurrently: one leases jobs, one renews the
//! leases, and one stores the outcomes. Each loop handles jobs in batches, so there are fewer round
//! trips per job as the load rises.

use std::collections::{HashMap, HashSet};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use super::attempt::{Attempt, JobError};
use super::outcome::{self, Outcome};
use super::scheduler::{self, Scheduler};
use super::{Job, Jobs, QueueOptions, enqueue, stats};
use crate::client::Client;
use crate::db::{Db, DbError};
use crate::{Shutdown, disk};

/// How often the worker polls if nothing wakes it, and how long it waits after a database error.
const POLL: Duration = Duration::from_secs(1);

/// The shortest time between two polls of a queue that was empty. This pause lets new jobs
/// accumulate, so that they are leased in batches instead of one by one.
const LINGER: Duration = Duration::from_millis(10);

/// The largest number of jobs that one statement leases.
const MAX_LEASED: usize = 1024;

type Handler<J> =
    Box<dyn Fn(Vec<(J, Attempt)>) -> BoxFuture<'static, Result<(), JobError>> + Send + Sync>;

/// The outcomes of one call of the handler.
type Outcomes = Vec<(Attempt, Outcome)>;

pub(super) struct Worker<J> {
    db: Db,
    shutdown: Shutdown,
    queue: &'static str,
    options: QueueOptions,
    batch_size: usize,
    handler: Handler<J>,
    /// One permit for each handler that can start. A batch keeps its permit until its outcomes are
    /// stored.
    free: Semaphore,
    /// The leases that this worker holds, keyed by job id and fencing token. Each has the
    /// `CancellationToken` that cancels its batch.
    leases: Mutex<HashMap<(String, i64), (Attempt, CancellationToken)>>,
}

impl<J: Job> Worker<J> {
    pub(super) fn new(
        jobs: &Jobs,
        options: QueueOptions,
        batch_size: usize,
        handler: Handler<J>,
    ) -> Arc<Self> {
        Arc::new(Self {
            db: jobs.db.clone(),
            shutdown: jobs.shutdown.clone(),
            queue: options.queue.unwrap_or(J::QUEUE),
            batch_size: batch_size.clamp(1, MAX_LEASED),
            handler,
            free: Semaphore::new(options.workers.min(Semaphore::MAX_PERMITS)),
            leases: Mutex::default(),
            options,
        })
    }

    /// Runs the worker until the shutdown has begun and all of its leases have ended.
    pub(super) async fn run(self: Arc<Self>) {
        stats::announce(self.queue);
        let (ended, outcomes) = mpsc::unbounded_channel();

        tokio::select! {
            _ = async { tokio::join!(self.lease(ended), self.store(outcomes)) } => {}
            () = self.renew() => {}
        }
    }

    /// Leases jobs and starts them until the shutdown begins. It only leases as many as can start
    /// immediately, which leaves the rest to other nodes.
    async fn lease(self: &Arc<Self>, ended: mpsc::UnboundedSender<Outcomes>) {
        let draining = &self.shutdown.draining;
        let mut scheduler = Scheduler::new(&self.db, self.queue, &self.options);
        let mut enqueued = enqueue::signal(self.queue);

        while draining.run_until_cancelled(self.free.acquire()).await.map(drop).is_some() {
            let started = Instant::now();
            let wanted =
                self.free.available_permits().min(MAX_LEASED / self.batch_size) * self.batch_size;
            enqueued.mark_unchanged();

            // Do not cancel this call at shutdown. The statement might still lease jobs, and nobody
            // would return them to the queue.
            let attempts = scheduler.lease(wanted).await.unwrap_or_else(|error| {
                tracing::warn!(%error, queue = self.queue, "cannot look for jobs");
                Vec::new()
            });
            for batch in attempts.chunks(self.batch_size) {
                self.start(batch.to_vec(), ended.clone());
            }

            if attempts.len() < wanted {
                draining.run_until_cancelled(timeout(POLL, enqueued.changed())).await;
                sleep_until(started + LINGER).await;
            }
        }
    }

    fn start(self: &Arc<Self>, attempts: Vec<Attempt>, ended: mpsc::UnboundedSender<Outcomes>) {
        self.free.forget_permits(1);
        let lost = CancellationToken::new();
        let leases = attempts.iter().map(|it| (key(it), (it.clone(), lost.clone())));
        self.leases.lock().extend(leases);

        let worker = Arc::clone(self);
        let run = async move { drop(ended.send(worker.attempt(attempts, &lost).await)) };
        tokio::spawn(self.shutdown.canceled.clone().run_until_cancelled_owned(run));
    }

    /// Runs the handler on a batch, leaving out the jobs that `prepare` rejects, and returns the
    /// outcome of each job.
    async fn attempt(&self, attempts: Vec<Attempt>, lost: &CancellationToken) -> Outcomes {
        let mut outcomes = Vec::new();
        let mut batch = Vec::new();
        for attempt in attempts {
            match self.prepare(&attempt) {
                Ok(job) => batch.push((job, attempt)),
                Err(outcome) => outcomes.push((attempt, outcome)),
            }
        }

        if batch.is_empty() {
            return outcomes;
        }

        let attempts: Vec<_> = batch.iter().map(|(_, attempt)| attempt.clone()).collect();
        let out_of_time = async {
            self.shutdown.draining.cancelled().await;
            sleep(self.options.stop_timeout).await;
        };
        let result = tokio::select! {
            biased;
            result = self.call_handler(batch) => result,
            () = out_of_time => Err(JobError::postpone(Duration::ZERO)),
            () = lost.cancelled() => Err(JobError::postpone(Duration::ZERO)),
        };

        for attempt in attempts {
            let outcome = if self.leases.lock().contains_key(&key(&attempt)) {
                Outcome::of(&attempt, result.clone(), &self.options)
            } else {
                Outcome::Lost
            };
            outcomes.push((attempt, outcome));
        }

        outcomes
    }

    /// Deserializes the job, or returns the outcome for a job that should not run.
    fn prepare(&self, attempt: &Attempt) -> Result<J, Outcome> {
        if self.shutdown.draining.is_cancelled() {
            return Err(Outcome::Postponed(Duration::ZERO));
        }
        if attempt.0.is_expired {
            return Err(Outcome::Expired);
        }
        // A worker that crashes stores no outcome, so its job is leased again even after the last
        // attempt. Give up on the job in that case.
        if attempt.number() > self.options.attempts {
            return Err(Outcome::Dead("the worker crashed".to_owned()));
        }

        // Treat an invalid payload as a transient error, because a node with a newer version of the
        // program may be able to parse it.
        serde_json::from_str(&attempt.0.payload).map_err(|error| {
            Outcome::of(attempt, Err(format!("invalid payload: {error}").into()), &self.options)
        })
    }

    async fn call_handler(&self, batch: Vec<(J, Attempt)>) -> Result<(), JobError> {
        let owner = &batch[0].1.0.owner;
        let has_one_owner = !owner.is_empty() && batch.iter().all(|(_, it)| it.0.owner == *owner);
        let client = has_one_owner.then(|| Client::from_stored(owner));

        let call = async {
            let frees_space = batch.iter().all(|(job, _)| job.frees_space());
            let call = (self.handler)(batch);
            if frees_space { disk::with_reserve(call).await } else { call.await }
        };

        let call = match client {
            Some(client) => client.scope(call).left_future(),
            None => call.right_future(),
        };

        match timeout(self.options.timeout, AssertUnwindSafe(call).catch_unwind()).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err("the attempt panicked".into()),
            Err(_) => Err("the attempt took too long".into()),
        }
    }

    /// Stores outcomes as they arrive, until leasing has stopped and all attempts have ended.
    async fn store(&self, mut ended: mpsc::UnboundedReceiver<Outcomes>) {
        let mut batches = Vec::new();
        while let count @ 1.. = ended.recv_many(&mut batches, MAX_LEASED / self.batch_size).await {
            let outcomes: Outcomes = batches.drain(..).flatten().collect();
            for (attempt, outcome) in &outcomes {
                self.report(attempt, outcome);
            }

            if self.retry(|| outcome::store::<J>(&self.db, &outcomes)).await.is_err() {
                for outcome in &outcomes {
                    self.store_alone(outcome).await;
                }
            }

            for (attempt, _) in &outcomes {
                self.leases.lock().remove(&key(attempt));
            }

            self.free.add_permits(count);
            if self.options.max_per_owner.is_some() {
                enqueue::wake(self.queue);
            }
        }
    }

    /// Stores a single outcome after its batch could not be stored. If that fails permanently, too,
    /// the job becomes a dead letter, so that it does not block the queue.
    async fn store_alone(&self, outcome: &(Attempt, Outcome)) {
        let store = || outcome::store::<J>(&self.db, std::slice::from_ref(outcome));
        let Err(error) = self.retry(store).await else { return };

        let (attempt, _) = outcome;
        let queue = self.queue;
        let job = attempt.id();
        tracing::error!(%error, queue, job, "cannot store the outcome of a job");

        let reason = format!("cannot store the outcome: {error}");
        if let Err(error) = self.retry(|| outcome::bury(&self.db, attempt, &reason)).await {
            tracing::error!(%error, queue, job, "a job runs again when its lease has ended");
        }
    }

    /// Retries a database write until it succeeds or fails permanently. If we gave up earlier, the
    /// outcomes of finished jobs would not be stored, and those jobs would run again.
    async fn retry<F>(&self, write: impl Fn() -> F) -> Result<(), DbError>
    where
        F: Future<Output = Result<(), DbError>>,
    {
        loop {
            match write().await {
                Err(error) if error.is_transient() => {
                    tracing::warn!(
                        %error,
                        queue = self.queue,
                        "cannot store the outcomes of jobs yet"
                    );
                    sleep(POLL).await;
                }
                result => return result,
            }
        }
    }

    fn report(&self, attempt: &Attempt, outcome: &Outcome) {
        let queue = self.queue;
        stats::count(queue, outcome);

        let job = attempt.id();
        match outcome {
            Outcome::Done | Outcome::Postponed(_) => {}
            Outcome::Failed { error, .. } => {
                tracing::warn!(error, queue, job, attempt = attempt.number(), "a job failed");
            }
            Outcome::Dead(error) => tracing::error!(error, queue, job, "a job failed permanently"),
            Outcome::Expired => tracing::info!(queue, job, "a job expired"),
            Outcome::Lost => tracing::warn!(queue, job, "another worker took over a job"),
        }
    }

    /// Renews all leases periodically, and cancels any batch in which a lease has been lost.
    async fn renew(&self) {
        loop {
            sleep(self.options.lease / 3).await;
            let attempts: Vec<_> = self.leases.lock().values().map(|(it, _)| it.clone()).collect();
            if attempts.is_empty() {
                continue;
            }

            let renewed = scheduler::renew(&self.db, &attempts, self.options.lease).await;
            let renewed: HashSet<_> = match renewed {
                Ok(renewed) => renewed.into_iter().collect(),
                Err(error) => {
                    tracing::warn!(%error, queue = self.queue, "cannot renew the leases of jobs");
                    continue;
                }
            };

            for attempt in attempts {
                if !renewed.contains(&key(&attempt))
                    && !attempt.0.is_finishing.load(Ordering::SeqCst)
                    && let Some((_, lost)) = self.leases.lock().remove(&key(&attempt))
                {
                    lost.cancel();
                }
            }
        }
    }
}

fn key(attempt: &Attempt) -> (String, i64) {
    (attempt.id().to_owned(), attempt.0.token)
}
