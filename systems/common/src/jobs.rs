//! A job queue for work that must happen even if processes crash and other services fail.
//!
//! A job is a row that is added in the same transaction as the change that causes it
//! (a *transactional outbox*), so neither exists without the other. This guest book stores each
//! entry together with the job that sends it to somebody:
//!
//! ```no_run
//! use common::db::{Db, sql};
//! use common::jobs::{self, Job, Jobs, QueueOptions};
//! use common::{Problem, Shutdown};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Serialize, Deserialize)]
//! struct SendEntry {
//!     text: String,
//! }
//!
//! impl Job for SendEntry {
//!     const QUEUE: &str = "entries";
//! }
//!
//! async fn add_entry(db: &Db, text: String) -> Result<(), Problem> {
//!     let mut tx = db.begin().await?;
//!     tx.execute(sql!("insert into entries(text) values (:text)", text)).await?;
//!     jobs::enqueue(&mut tx, &SendEntry { text }).await?;
//!     Ok(tx.commit().await?)
//! }
//!
//! // The database was opened with `jobs::SCHEMA`.
//! fn start_workers(db: &Db, shutdown: &Shutdown) {
//!     let jobs = Jobs::start(db, shutdown);
//!     jobs.spawn(QueueOptions::default(), async |job: SendEntry, _attempt| {
//!         println!("{}", job.text); // a placeholder for a request to another service
//!         Ok(())
//!     });
//! }
//! ```
//!
//! # The lifecycle of a job
//!
//! 1. It is *scheduled* until it is due, and then *waiting*. [`NewJob`] sets its delay, owner,
//!    cost, key, and expiry.
//! 2. A worker leases it. If more jobs wait than workers are free, their owners get equal shares of
//!    the total cost.
//! 3. If the handler succeeds, the job is deleted. If it fails, the job is scheduled again: see
//!    [`JobError`].
//! 4. After its last attempt, it is a *dead letter*, which an operator can
//!    [list](Jobs::dead_letters), [retry](Jobs::retry_dead), or [delete](Jobs::delete_dead).
//!
//! If a worker crashes, its leases expire and another worker takes over its jobs, so a job runs *at
//! least once*. If the job's effect is a database write, call [`Attempt::finish`] in the same
//! transaction, and the effect happens exactly once. A graceful shutdown only causes a job to be
//! repeated if its attempt does not end within [`QueueOptions::stop_timeout`]. After a database
//! outage, workers get one lease period to renew their leases before others take over their jobs.
//!
//! # Metrics
//!
//! Each metric has a `queue` label. The gauges count the jobs of all nodes, and are a few seconds
//! old.
//!
//! | Metric | Meaning |
//! |---|---|
//! | `jobs_scheduled`, `jobs_waiting`, `jobs_running`, `jobs_dead` | the number of jobs in each state |
//! | `jobs_oldest_wait_seconds` | how long the oldest waiting job has been due |
//! | `jobs_attempts_total` | this node's attempts by `outcome`: `done`, `failed`, `postponed`, `dead`, `expired`, or `lost` |

mod attempt;
mod dead_letters;
mod enqueue;
mod keys;
mod options;
mod outcome;
#[cfg(feature = "accounts")]
mod routes;
mod scheduler;
mod stats;
mod worker;

use futures_util::FutureExt;
use serde::{Serialize, de::DeserializeOwned};

pub use self::attempt::{Attempt, JobError, finish_all, finish_with};
pub use self::dead_letters::{Dead, DeadLetter};
pub use self::enqueue::{NewJob, enqueue, enqueue_all, enqueue_with};
pub use self::keys::{Key, claim_idempotency_key, first_result};
pub use self::options::QueueOptions;
pub use self::stats::QueueStats;
pub(crate) use self::stats::register_metrics;
use self::worker::Worker;
use crate::db::{Db, Schema};
use crate::{Shutdown, disk};

/// The tables that this module needs. Add them to your system's schema.
pub const SCHEMA: Schema = Schema::new("jobs", &[include_str!("jobs/migrations/1.sql")]);

/// A type of job. Jobs are stored as JSON, so a new version of the type must still be able to
/// deserialize the old form.
pub trait Job: Serialize + DeserializeOwned + Send + 'static {
    /// The name of the queue. No other type may use it.
    const QUEUE: &'static str;

    /// Returns a follow-up job to enqueue if this job becomes a dead letter or expires. The
    /// follow-up job is enqueued in the same transaction that gives up on this job. Use it to undo
    /// work: unlike cleanup in the handler, it also runs if the last attempt crashed or timed out.
    fn on_give_up(self, error: &str) -> Option<NewJob> {
        let _ = error;
        None
    }

    /// Returns whether the job deletes data, which allows its handler to use the [disk
    /// reserve](crate::disk). A batch can only use the reserve if this is true for all its jobs.
    /// Other handlers can get [`DiskFull`](crate::db::DbError::DiskFull) when only the reserve is
    /// left.
    fn frees_space(&self) -> bool {
        false
    }
}

/// The job queues of a database. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Jobs {
    db: Db,
    shutdown: Shutdown,
}

impl Jobs {
    /// Creates a handle to the job queues, and starts the background task that updates their
    /// metrics. The database's schema must include [`SCHEMA`].
    pub fn start(db: &Db, shutdown: &Shutdown) -> Self {
        let jobs = Self { db: db.clone(), shutdown: shutdown.clone() };
        shutdown.spawn(disk::with_reserve(jobs.clone().monitor()));
        jobs
    }

    /// Runs the jobs of a type in the background, until the shutdown.
    ///
    /// Each attempt runs in a task of its own, on behalf of the [`Client`](crate::client::Client)
    /// that owns the job. The attempt fails if the handler returns an error, panics, or times out.
    /// The attempt is canceled if another worker has taken over the job.
    pub fn spawn<J, F>(
        &self,
        options: QueueOptions,
        handler: impl Fn(J, Attempt) -> F + Send + Sync + 'static,
    ) where
        J: Job,
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        self.spawn_batches(options, 1, move |mut batch| {
            let (job, attempt) = batch.swap_remove(0);
            handler(job, attempt)
        });
    }

    /// Like [`spawn`](Self::spawn), but the handler gets 1 to `size` jobs, so that it can read and
    /// [finish](finish_all) them together. It never waits for a batch to fill.
    ///
    /// The handler's result applies to all jobs in the batch, except those that the handler has
    /// already finished or [failed](Attempt::fail) individually.
    pub fn spawn_batches<J, F>(
        &self,
        options: QueueOptions,
        size: usize,
        handler: impl Fn(Vec<(J, Attempt)>) -> F + Send + Sync + 'static,
    ) where
        J: Job,
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let handler = Box::new(move |batch| handler(batch).boxed());
        let worker = Worker::new(self, options, size, handler);

        // Spawn the worker on the connection tracker rather than with `Shutdown::spawn`, so that
        // the shutdown waits for it.
        let run = self.shutdown.canceled.clone().run_until_cancelled_owned(worker.run());
        self.shutdown.connections.spawn(disk::with_reserve(run));
    }
}
