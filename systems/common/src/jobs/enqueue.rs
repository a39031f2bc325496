//! Adds jobs within a transaction, and wakes the workers after its commit.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::Job;
use crate::client::Client;
use crate::db::{self, DbError, Sql, Tx, sql};
use crate::time::{millis, now};

/// For each queue, the channel that wakes its workers in this process. Workers in other processes
/// find new jobs by polling.
static SIGNALS: LazyLock<Mutex<HashMap<&str, watch::Sender<()>>>> = LazyLock::new(Mutex::default);

/// A job with its options, such as `NewJob::new(&job).delay(time).cost(500)`.
#[derive(Clone, Debug)]
#[must_use]
pub struct NewJob {
    queue: &'static str,
    payload: Result<String, String>,
    owner: Option<Client>,
    cost: u32,
    delay: Duration,
    ttl: Option<Duration>,
    key: Option<String>,
}

impl NewJob {
    /// Creates a job that is due immediately, has a [`cost`](Self::cost) of 1, and belongs to the
    /// [current client](Client::current).
    pub fn new<J: Job>(job: &J) -> Self {
        Self {
            queue: J::QUEUE,
            payload: serde_json::to_string(job).map_err(|error| error.to_string()),
            owner: Client::current(),
            cost: 1,
            delay: Duration::ZERO,
            ttl: None,
            key: None,
        }
    }

    /// Sets the client whose share of the workers this job uses. All jobs without an owner are
    /// treated as belonging to one client.
    pub fn owner(self, owner: Client) -> Self {
        Self { owner: Some(owner), ..self }
    }

    /// Sets an estimate of how much work the job is. Use the same unit for all jobs of a queue,
    /// such as recipients or CPU seconds. A cost of 0 counts as 1.
    pub fn cost(self, cost: u32) -> Self {
        Self { cost: cost.max(1), ..self }
    }

    /// Sets the time before the first attempt. Even an idle worker may start the job up to a second
    /// late, because it finds delayed jobs by polling.
    pub fn delay(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// Like [`delay`](Self::delay), but takes the time at which the job is due, in milliseconds
    /// since the Unix epoch according to this node's clock.
    pub fn at(self, due: i64) -> Self {
        self.delay(Duration::from_millis(due.saturating_sub(now()).try_into().unwrap_or(0)))
    }

    /// Lets the job expire this long after it was enqueued. An expired job is deleted when its next
    /// attempt would start, even if it is a dead letter that an operator has retried.
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl: Some(ttl), ..self }
    }

    /// Sets a deduplication key. If the queue already has a job with the same key that has not
    /// started its first attempt, the new job is dropped. The existing job will see everything that
    /// your transaction writes, so one job can handle many changes.
    pub fn key(self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// Puts the job in a different queue than [`Job::QUEUE`], so that urgent or short jobs can have
    /// [their own workers](super::QueueOptions::queue).
    pub fn queue(self, queue: &'static str) -> Self {
        Self { queue, ..self }
    }
}

impl<J: Job> From<&J> for NewJob {
    fn from(job: &J) -> Self {
        Self::new(job)
    }
}

/// Adds a job. Pass either a reference to a [`Job`], or a [`NewJob`] if you need options.
///
/// # Errors
///
/// Returns an error if the database is not available, or if the job cannot be written as JSON.
pub fn enqueue(
    tx: &mut Tx,
    job: impl Into<NewJob>,
) -> impl Future<Output = Result<(), DbError>> + Send {
    enqueue_all(tx, vec![job.into()])
}

/// Adds any number of jobs of any types in one statement.
///
/// # Errors
///
/// Returns the errors of [`enqueue`].
pub async fn enqueue_all(tx: &mut Tx, jobs: Vec<NewJob>) -> Result<(), DbError> {
    if jobs.is_empty() {
        return Ok(());
    }

    let insert = prepare_insert(tx, jobs)?;
    tx.execute(insert).await.map(drop)
}

/// Like [`enqueue_all`], but also executes the statement `write` [in the same round
/// trip](Tx::execute_both). Use it for the change that the jobs result from.
///
/// # Errors
///
/// Returns the errors of [`enqueue`], and those of the write.
pub async fn enqueue_with(tx: &mut Tx, jobs: Vec<NewJob>, write: Sql) -> Result<(), DbError> {
    let insert = prepare_insert(tx, jobs)?;
    tx.execute_both(write, insert).await
}

/// Returns the statement that adds the jobs, and arranges for their workers to be woken after the
/// commit.
fn prepare_insert(tx: &mut Tx, mut jobs: Vec<NewJob>) -> Result<Sql, DbError> {
    // Remove duplicate keys, because an upsert cannot update the same row twice. Then sort by key,
    // so that concurrent statements lock their keys in the same order and do not deadlock.
    let mut keys = HashSet::new();
    jobs.retain(|job| job.key.clone().is_none_or(|key| keys.insert((job.queue, key))));
    jobs.sort_by_cached_key(|job| job.key.clone().map(|key| (job.queue, key)));

    // Start each id with the time, so that new ids are close together, and a commit changes few
    // index pages.
    let time = now();
    let mut rows = Vec::with_capacity(jobs.len());
    for (job, number) in jobs.iter().zip(random() >> 1..) {
        let id = format!("{time:011x}{number:016x}");
        let payload = job.payload.clone().map_err(DbError::invalid)?;
        let owner = job.owner.as_ref().map_or("", Client::as_str);
        let ttl = job.ttl.map(millis);
        rows.push((id, job.queue, payload, owner, job.cost, millis(job.delay), ttl, &job.key));
    }

    // If a job with the same key is waiting, the `do update` changes nothing, but it locks that
    // job, so that no worker can lease it before this transaction ends.
    let insert = sql!(
        "with new(id, queue, payload, owner, cost, delay, ttl, key) as (values :rows)
         insert into jobs(id, queue, payload, owner, cost, scheduled, due, expires, key)
         select id, queue, payload, owner, cost, now_ms(), now_ms() + delay, now_ms() + ttl, key
         from new where true
         on conflict(queue, key) where key is not null do update set cost = jobs.cost",
        rows = db::rows(rows)
    );

    let due = jobs.iter().filter(|job| job.delay.is_zero());
    let queues: BTreeSet<_> = due.map(|job| job.queue).collect();
    tx.after_commit(move || queues.into_iter().for_each(wake));
    Ok(insert)
}

pub(super) fn signal(queue: &'static str) -> watch::Receiver<()> {
    SIGNALS.lock().entry(queue).or_default().subscribe()
}

pub(super) fn wake(queue: &str) {
    if let Some(signal) = SIGNALS.lock().get(queue) {
        signal.send_replace(());
    }
}

pub(super) fn random() -> u64 {
    RandomState::new().hash_one(())
}
