//! The place where limiters count: the memory of this node, or Redis.

use common::Error;
use voussoir::ConfigError;
use voussoir::ratelimit::{Plan, RateLimit, RateLimiter};
use voussoir::redis::{Redis, SharedLimiter, WhenDown};

use crate::options::Options;

#[derive(Clone)]
pub(crate) enum Backend {
    Memory,
    Redis(Redis, WhenDown),
}

impl Backend {
    pub(crate) async fn open(options: &Options) -> Result<Self, Error> {
        let Some(url) = &options.redis else { return Ok(Self::Memory) };
        let redis = common::limits::connect(url).await?;
        Ok(Self::Redis(redis.with_timeout(options.redis_timeout), options.when_down))
    }

    /// Creates a limiter. In Redis, all nodes count together for the same `name` and plan.
    pub(crate) fn limiter(
        &self,
        name: &str,
        plan: Plan,
    ) -> Result<Box<dyn RateLimit>, ConfigError> {
        Ok(match self {
            Self::Memory => Box::new(RateLimiter::builder(plan).build()?),
            Self::Redis(redis, when_down) => {
                let builder = SharedLimiter::builder(name, plan).when_down(*when_down);
                Box::new(builder.build(redis)?)
            }
        })
    }
}
