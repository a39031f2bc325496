//! Counts the jobs in each queue for the metrics. The counts also trigger maintenance, such as
//! deleting old dead letters.

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep};

use super::Jobs;
use super::outcome::Outcome;
use crate::db::{self, DbError, sql};

const INTERVAL: Duration = Duration::from_secs(2);

static LATEST: Mutex<BTreeMap<String, QueueStats>> = Mutex::new(BTreeMap::new());
static ATTEMPTS: LazyLock<Family<[(&str, &str); 2], Counter>> = LazyLock::new(Family::default);

/// The job counts of one queue, across all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueStats {
    /// The name of the queue.
    pub queue: String,
    /// The number of jobs that are not due yet, because of a delay or a backoff.
    pub scheduled: u64,
    /// The number of jobs that are due and wait for a worker.
    pub waiting: u64,
    /// The number of jobs that a worker has leased.
    pub running: u64,
    /// The number of dead letters, which are jobs that have failed for good.
    pub dead: u64,
    /// How long the oldest waiting job has been due.
    pub oldest_wait: Duration,
    /// How far the database's clock has been set back since a job was scheduled.
    setback: Duration,
}

db::from_row!(QueueStats { queue, scheduled, waiting, running, dead, oldest_wait, setback });

impl QueueStats {
    /// Returns the number of jobs that are still to be done. It does not include dead letters.
    pub fn pending(&self) -> u64 {
        self.scheduled + self.waiting + self.running
    }
}

impl Jobs {
    /// Counts the jobs in each queue that is not empty. This scans all jobs, so do not call it for
    /// each request.
    ///
    /// # Errors
    ///
    /// Returns an error if the database is not available.
    pub async fn stats(&self) -> Result<Vec<QueueStats>, DbError> {
        let select = sql!(
            "select queue,
                 count(*) filter (where dead = 0 and due > now_ms() and lease = 0) as scheduled,
                 count(*) filter (where dead = 0 and due <= now_ms()) as waiting,
                 count(*) filter (where dead = 0 and due > now_ms() and lease <> 0) as running,
                 count(*) filter (where dead = 1) as dead,
                 greatest(0, coalesce(now_ms() - min(due) filter (where dead = 0), 0))
                     as oldest_wait,
                 greatest(0, coalesce(max(jobs.scheduled) filter (where dead = 0) - now_ms(), 0))
                     as setback
             from jobs group by queue order by queue"
        );
        self.db.all(select).await
    }

    /// Returns how many jobs of a queue were [pending](QueueStats::pending) on all nodes a few
    /// seconds ago. It does not query the database, so a request can use it for load shedding.
    pub fn pending(&self, queue: &str) -> u64 {
        LATEST.lock().get(queue).map_or(0, QueueStats::pending)
    }

    pub(super) async fn monitor(self) {
        loop {
            let started = Instant::now();
            if let Err(error) = self.refresh().await {
                tracing::warn!(%error, "cannot count the jobs");
            }

            // Sleep ten times as long as the counting took, within bounds, so that counting a large
            // backlog does not itself burden the database.
            sleep((started.elapsed() * 10).clamp(INTERVAL, INTERVAL * 5)).await;
        }
    }

    async fn refresh(&self) -> Result<(), DbError> {
        let queues = self.stats().await?;
        publish(&queues);

        if queues.iter().any(|queue| queue.setback > Duration::from_secs(1)) {
            self.follow_clock().await?;
        }
        if queues.iter().map(|queue| queue.dead).sum::<u64>() > 1000 {
            self.expire_dead().await?;
        }

        Ok(())
    }

    /// Moves due times back after the database's clock has been set back. Otherwise, jobs that were
    /// scheduled while the clock was a year ahead would wait for a year.
    async fn follow_clock(&self) -> Result<u64, DbError> {
        let update = sql!(
            "update jobs
             set due = greatest(0, due - scheduled + now_ms()),
                 expires = expires - scheduled + now_ms(),
                 scheduled = now_ms()
             where dead = 0 and scheduled > now_ms() + 1000"
        );
        self.db.execute(update).await
    }
}

/// Adds a queue to the metrics, so that it appears there even before its first job.
pub(super) fn announce(queue: &str) {
    LATEST.lock().entry(queue.to_owned()).or_default();
}

pub(super) fn count(queue: &'static str, outcome: &Outcome) {
    ATTEMPTS.get_or_create(&[("queue", queue), ("outcome", outcome.name())]).inc();
}

fn publish(queues: &[QueueStats]) {
    let mut latest = LATEST.lock();
    for stats in latest.values_mut() {
        *stats = QueueStats::default();
    }
    latest.extend(queues.iter().map(|stats| (stats.queue.clone(), stats.clone())));
}

pub(crate) fn register_metrics(all: &mut Registry) {
    let all = all.sub_registry_with_prefix("jobs");
    all.register("attempts", "Attempts of this node by outcome", ATTEMPTS.clone());
    all.register_collector(Box::new(Gauges));
}

#[derive(Debug)]
struct Gauges;

impl Collector for Gauges {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> std::fmt::Result {
        let latest = LATEST.lock().clone();
        if latest.is_empty() {
            return Ok(());
        }

        let mut encode = |name, help, value: fn(&QueueStats) -> u64| {
            let mut gauge = to.encode_descriptor(name, help, None, MetricType::Gauge)?;
            latest.iter().try_for_each(|(queue, stats)| {
                gauge.encode_family(&[("queue", queue.as_str())])?.encode_gauge(&value(stats))
            })
        };
        encode("scheduled", "Jobs that are not due yet", |stats| stats.scheduled)?;
        encode("waiting", "Jobs that wait for a worker", |stats| stats.waiting)?;
        encode("running", "Jobs that are leased", |stats| stats.running)?;
        encode("dead", "Dead letters", |stats| stats.dead)?;
        encode("oldest_wait_seconds", "Wait of the oldest due job", |stats| {
            stats.oldest_wait.as_secs()
        })
    }
}
