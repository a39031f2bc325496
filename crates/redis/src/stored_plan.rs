//! A plan as the script `limits.lua` sees it: its keys, its arguments, and its reply.

use std::cmp::Reverse;
use std::time::Duration;

use sha1_smol::Digest;
use voussoir_core::ConfigError;
use voussoir_ratelimit::{Decision, Limit, Plan};

use crate::connection::Redis;
use crate::error::RedisError;
use crate::script::Script;

static SCRIPT: Script = Script::new(include_str!("limits.lua"));

pub(crate) struct StoredPlan {
    pub(crate) plan: Plan,
    /// The name of the limiter.
    name: String,
    /// The limits that count requests, with the longest period first.
    stored: Vec<StoredLimit>,
}

struct StoredLimit {
    /// The position in the plan.
    index: usize,
    algorithm: &'static str,
    /// The end of the key. It has no figures of the limit, so that a changed limit finds the old counts.
    suffix: String,
    /// The count, the period, the burst, and the start.
    arguments: [String; 4],
}

impl StoredPlan {
    pub(crate) fn new(name: &str, plan: &Plan) -> Result<Self, ConfigError> {
        let mut limits: Vec<_> = plan.limits().iter().enumerate().collect();
        limits.retain(|(_, limit)| !limit.refill_time().is_zero());
        limits.sort_by_key(|(_, limit)| Reverse(limit.rate().1));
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
            let micros = |time: Duration| time.as_micros().to_string();
            let start = start.map(micros).unwrap_or_default();
            let arguments =
                [count.to_string(), micros(period), limit.capacity().to_string(), start];
            let number = stored.iter().filter(|other| other.algorithm == algorithm).count();
            let suffix = format!("{}:{algorithm}{number}", plan.name());
            stored.push(StoredLimit { index, algorithm, suffix, arguments });
        }
        Ok(Self { plan: plan.clone(), name: name.to_owned(), stored })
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

    pub(crate) async fn check(
        &self,
        redis: &Redis,
        key: Digest,
        cost: u32,
    ) -> Result<Decision, RedisError> {
        let reply = self.run(redis, key, cost.into()).await?;
        let reply: Vec<(u64, u32, u64, u64)> =
            redis::from_redis_value(reply).map_err(|_| RedisError::InvalidReply)?;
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
    pub(crate) async fn run(
        &self,
        redis: &Redis,
        key: Digest,
        cost: i64,
    ) -> Result<redis::Value, RedisError> {
        let arguments = |command: &mut redis::Cmd| {
            command.arg(self.stored.len()).arg(self.keys(key)).arg(cost);
            for limit in &self.stored {
                command.arg(limit.algorithm).arg(&limit.arguments);
            }
        };
        redis.run(&SCRIPT, arguments).await
    }

    pub(crate) fn keys(&self, key: Digest) -> Vec<String> {
        // The braces put all limits of a key on the same node of a cluster.
        self.stored
            .iter()
            .map(|limit| format!("limit:{{{key}}}:{}:{}", self.name, limit.suffix))
            .collect()
    }
}
