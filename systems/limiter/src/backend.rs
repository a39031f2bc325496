//! The same rate limiters can keep their counts in one node's memory, or in Redis, where all nodes
//! share them.
//!
//! If Redis does not respond, the `--when-down` option decides whether a node fails open, fails
//! closed, or falls back to local counts.

use std::time::Duration;

use common::Error;
use common::limits::ForgottenKeys;
use prometheus_client::registry::Registry;
use voussoir::ConfigError;
use voussoir::ratelimit::{Limit, Plan, RateLimit, RateLimiter};
use voussoir::redis::{Redis, SharedLimiter, WhenDown};

use crate::options::Options;

/// The time between two health checks of Redis. It is also the minimum timeout for each check.
const HEALTH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(crate) enum Backend {
    Memory { forgotten_keys: ForgottenKeys },
    Redis { redis: Redis, timeout: Duration, when_down: WhenDown },
}

impl Backend {
    pub(crate) async fn open(options: &Options, registry: &mut Registry) -> Result<Self, Error> {
        let Some(url) = &options.redis else {
            return Ok(Self::Memory { forgotten_keys: ForgottenKeys::register(registry) });
        };
        let timeout = options.redis_timeout;
        let redis = common::limits::connect(url).await?.with_timeout(timeout);

        common::limits::register_metrics(registry, &redis);
        Ok(Self::Redis { redis, timeout, when_down: options.when_down })
    }

    /// Creates a limiter. With Redis, the limiters of all nodes that have the same `name` and plan
    /// share their counts.
    pub(crate) fn limiter(
        &self,
        name: &str,
        plan: Plan,
    ) -> Result<Box<dyn RateLimit>, ConfigError> {
        Ok(match self {
            Self::Memory { forgotten_keys } => {
                Box::new(RateLimiter::builder(plan).observer(forgotten_keys.observer()).build()?)
            }
            Self::Redis { redis, when_down, .. } => {
                let builder = SharedLimiter::builder(name, plan).when_down(*when_down);
                Box::new(builder.build(redis)?)
            }
        })
    }

    /// Returns a task that calls Redis at regular intervals, so that a node reports an outage even
    /// while it gets no requests.
    pub(crate) fn health_checks(&self) -> Result<impl Future<Output = ()> + use<>, ConfigError> {
        let limiter = match self {
            Self::Memory { .. } => None,
            Self::Redis { redis, timeout, .. } => {
                let redis = redis.clone().with_timeout(HEALTH_INTERVAL.max(*timeout));
                Some(SharedLimiter::builder("health", Limit::Blocked).build(&redis)?)
            }
        };

        Ok(async move {
            let Some(limiter) = limiter else { return };
            loop {
                tokio::time::sleep(HEALTH_INTERVAL).await;
                // Test Redis with `remove`, because unlike `check`, it stores nothing and does not
                // count as a fallback decision. We can ignore the result, because the connection
                // itself records a failure.
                _ = limiter.remove("health").await;
            }
        })
    }
}
