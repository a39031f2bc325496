//! A plan as the script `limits.lua` sees it: its keys, its arguments, and its reply.

use std::time::Duration;

use sha1_smol::Digest;
use voussoir_core::ConfigError;
use voussoir_ratelimit::{Decision, Limit, Plan};

use crate::connection::{Redis, Script};
use crate::error::RedisError;

static SCRIPT: Script = Script::new(include_str!("limits.lua"));

/// The wait, the remaining tokens, the reset, and the delay of one limit. Times are in microseconds.
type Reply = (u64, u32, u64, u64);

pub(crate) struct StoredPlan {
    redis: Redis,
    pub(crate) plan: Plan,
    /// The limits that count requests.
    stored: Vec<StoredLimit>,
}

struct StoredLimit {
    /// The position in the plan.
    index: usize,
    /// The end of the key. It lacks the count and the burst, so that a changed limit finds its state. It has the
    /// period, so that a process with other plans never applies a limit per second to the state of a daily quota.
    suffix: String,
    /// The algorithm, the count, the period, the burst, and the start.
    arguments: (&'static str, u32, u64, u32, String),
}

impl StoredPlan {
    pub(crate) fn new(redis: &Redis, name: &str, plan: &Plan) -> Result<Self, ConfigError> {
        let mut limits: Vec<_> = plan.limits().iter().enumerate().collect();
        limits.retain(|(_, limit)| !limit.refill_time().is_zero());
        limits.sort_by_key(|(_, limit)| (limit.rate(), limit.capacity()));
        let mut stored: Vec<StoredLimit> = Vec::new();
        for (index, limit) in limits {
            let (algorithm, start) = match limit {
                Limit::TokenBucket(_) | Limit::LeakyBucket(_) => ("bucket", None),
                Limit::FixedWindow(window) => ("fixed", window.start()),
                Limit::SlidingWindowCounter(_) => ("sliding", None),
                Limit::SlidingWindowLog(_) => ("log", None),
                _ => return Err(ConfigError::new("limit", limit, "a bucket or a window")),
            };
            let (count, period) = limit.rate();
            if period.subsec_nanos() % 1000 != 0 {
                return Err(ConfigError::new("limit", limit, "a period of whole microseconds"));
            }
            let period = period.as_micros() as u64;
            let start = start.map(|start| start.as_micros().to_string()).unwrap_or_default();
            let arguments = (algorithm, count, period, limit.capacity(), start);
            let kind = format!("{name}:{}:{algorithm}:{period}:", plan.name());
            let number = stored.iter().filter(|other| other.suffix.starts_with(&kind)).count();
            stored.push(StoredLimit { index, suffix: format!("{kind}{number}"), arguments });
        }
        Ok(Self { redis: redis.clone(), plan: plan.clone(), stored })
    }

    /// Returns whether the decision on a request depends on earlier requests.
    pub(crate) fn needs_redis(&self, cost: u32) -> bool {
        !self.stored.is_empty() && cost <= self.capacity()
    }

    /// Returns the highest cost that the plan ever allows.
    pub(crate) fn capacity(&self) -> u32 {
        self.plan.limits().iter().map(Limit::capacity).min().unwrap_or(0)
    }

    /// Returns the decision of each limit if nothing is counted.
    pub(crate) fn uncounted(&self, cost: u32) -> impl Iterator<Item = Decision> {
        self.plan.limits().iter().map(Limit::capacity).map(move |capacity| {
            let decide = if cost <= capacity { Decision::allow } else { Decision::deny };
            decide(capacity, cost, capacity, Duration::ZERO, Duration::ZERO)
        })
    }

    pub(crate) async fn check(&self, key: Digest, cost: u32) -> Result<Decision, RedisError> {
        let reply = self.run(key, cost.into()).await?;
        let mut decisions: Vec<_> = self.uncounted(cost).collect();
        for (stored, (wait, remaining, reset, delay)) in self.stored.iter().zip(reply) {
            let limit = self.plan.limits()[stored.index];
            let is_queue = matches!(limit, Limit::LeakyBucket(bucket) if bucket.is_queue());
            let delay = if is_queue && cost > 0 { delay } else { 0 };
            let [wait, reset, delay] = [wait, reset, delay].map(Duration::from_micros);
            decisions[stored.index] = if wait.is_zero() {
                Decision::allow(limit.capacity(), cost, remaining, reset, delay)
            } else {
                Decision::deny(limit.capacity(), cost, remaining, reset, wait)
            };
        }
        Ok(Decision::strictest(decisions))
    }

    /// Runs the script. A negative cost is a refund.
    pub(crate) async fn run(&self, key: Digest, cost: i64) -> Result<Vec<Reply>, RedisError> {
        let limits: Vec<_> = self.stored.iter().map(|limit| &limit.arguments).collect();
        // The braces put all limits of a key on the same node of a cluster.
        let name = |limit: &StoredLimit| format!("limit:{{{key}}}:{}", limit.suffix);
        let keys: Vec<_> = self.stored.iter().map(name).collect();
        self.redis.run(&SCRIPT, &keys, (cost, limits)).await
    }
}
