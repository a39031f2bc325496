//! Neither one sender nor one recipient can monopolize a queue.
//!
//! **Fair queueing.** The job queue gives the owners of its jobs equal shares of the workers. If
//! senders were the owners, the backlog of one recipient would delay all other messages of its
//! sender. If recipients were, a campaign to a million users would have a million shares. So the
//! recipients of each sender are hashed into *lanes*, and the lanes own the jobs (stochastic fair
//! queueing).
//!
//! **Capacity.** A sender may have as many messages in a queue as the queue has free slots (dynamic
//! thresholds, Choudhury and Hahne, 1998). So a single sender can fill half of the queue, two
//! senders can fill a third each, and a new sender still finds space.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use common::client::Client;
use common::db::{Db, DbError};
use common::jobs::Jobs;
use common::{Problem, Shutdown, metrics};
use http::StatusCode;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use sha2::{Digest, Sha256};
use tokio::time::{Instant, sleep};

use crate::db;
use crate::delivery::Channel;
use crate::error::Result;
use crate::user::UserName;

/// The sender name that this service itself uses for digests, and for messages that were held until
/// the end of quiet hours. No account has this name.
pub(crate) const NOTIFY: &str = "";

/// The number of lanes into which each sender's recipients are hashed. With more lanes, fewer
/// recipients share a lane, but a mass mailing delays the other senders for longer.
const LANES: u16 = 1024;

const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout for counting the jobs in each lane. It is long because the query reads all jobs of a
/// queue.
const COUNT_TIMEOUT: Duration = Duration::from_secs(60);

/// The number of seconds after which a rejected sender should retry. The job counts that caused the
/// rejection are about this old.
const RETRY_AFTER: u64 = 5;

/// Returns the lane for the jobs from `sender` to `recipient`. A lane is a group of one sender's
/// recipients, and gets one fair share of the queue's workers. All nodes compute the same lane.
pub(crate) fn lane(sender: &str, recipient: &UserName) -> Client {
    let hash = Sha256::digest(format!("{sender} {recipient}"));
    let lane = u16::from_be_bytes([hash[0], hash[1]]) % LANES;
    Client::from_stored(&format!("lane:{lane} {sender}"))
}

fn sender_of(lane: &Client) -> &str {
    lane.as_str().split_once(' ').map_or(NOTIFY, |(_, sender)| sender)
}

pub(crate) struct Capacity {
    db: Db,
    jobs: Jobs,
    max_queued: u64,
    /// For each queue, the senders that have used up their share of it.
    throttled: Mutex<HashMap<&'static str, HashSet<String>>>,
    gauge: Gauge,
}

impl Capacity {
    pub(crate) fn start(
        max_queued: u32,
        db: &Db,
        jobs: &Jobs,
        shutdown: &Shutdown,
        registry: &mut Registry,
    ) -> Arc<Self> {
        let help = "Shares of a queue that their senders have used up";
        let capacity = Arc::new(Self {
            db: db.with_timeout(COUNT_TIMEOUT),
            jobs: jobs.clone(),
            max_queued: max_queued.into(),
            throttled: Mutex::default(),
            gauge: metrics::register(registry, "notify_shares_used_up", help),
        });

        shutdown.spawn(Arc::clone(&capacity).keep_counting());
        capacity
    }

    /// Rejects a message if the queue is full or the sender has used up its share. The check uses
    /// counts that are refreshed in the background, so they can lag behind.
    pub(crate) fn check(&self, sender: &str, queue: &str) -> Result<()> {
        let max = self.max_queued;
        let problem = if self.jobs.pending(queue) >= max {
            let detail =
                format!("At least {max} messages wait in the queue `{queue}`. Try again later.");
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "notify:queue-full", detail)
        } else if self.throttled.lock().get(queue).is_some_and(|it| it.contains(sender)) {
            let detail =
                format!("Your messages fill your share of the queue `{queue}`. Try again later.");
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "notify:share-used-up", detail)
        } else {
            return Ok(());
        };
        Err(problem.with_retry_after(RETRY_AFTER))
    }

    async fn keep_counting(self: Arc<Self>) {
        loop {
            let start = Instant::now();
            if let Err(error) = self.count().await {
                tracing::warn!(%error, "cannot count the messages of each sender");
            }

            // Pause ten times as long as the count took, but between a second and a minute, so that
            // counting a large backlog does not become a heavy load itself.
            sleep((start.elapsed() * 10).clamp(COUNT_INTERVAL, COUNT_TIMEOUT)).await;
        }
    }

    async fn count(&self) -> Result<(), DbError> {
        let mut throttled = HashMap::new();
        for &queue in Channel::ALL.iter().flat_map(|channel| channel.queues()) {
            // No sender can have used up its share until the queue is half full, so skip the query
            // for an emptier queue.
            if 2 * self.jobs.pending(queue) >= self.max_queued {
                let lanes = db::shares::pending_by_lane(&self.db, queue).await?;
                throttled.insert(queue, beyond_their_share(&lanes, self.max_queued));
            }
        }

        let count: usize = throttled.values().map(HashSet::len).sum();
        *self.throttled.lock() = throttled;
        self.gauge.set(count.try_into().unwrap_or(i64::MAX));
        Ok(())
    }
}

fn beyond_their_share(lanes: &[(Client, u64)], max_queued: u64) -> HashSet<String> {
    let mut senders = HashMap::<_, u64>::new();
    for (lane, pending) in lanes {
        *senders.entry(sender_of(lane)).or_default() += pending;
    }

    let free = max_queued.saturating_sub(senders.values().sum());
    senders.retain(|_, pending| *pending >= free);
    senders.into_keys().map(String::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The job queue gives each lane one turn per round, so the number of lanes bounds how much one
    /// sender's mass mailing can delay other senders.
    #[test]
    fn a_mass_mailing_spreads_over_exactly_the_queue_lanes_of_its_sender() {
        let recipients =
            (0..20_000).map(|number| UserName::parse(&format!("user{number}")).unwrap());
        let lanes: HashSet<_> = recipients.map(|recipient| lane("shop", &recipient)).collect();

        assert_eq!(lanes.len(), usize::from(LANES));
        assert!(lanes.iter().all(|lane| sender_of(lane) == "shop"));
    }
}
