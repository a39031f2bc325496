//! The rate limits of clients, which can depend on their plans.

use std::iter;
use std::sync::Arc;

use voussoir::ConfigError;
use voussoir::ratelimit::{Plan, RateLimit, RateLimiter, RateLimiterBuilder};
use voussoir::redis::{Redis, SharedLimiter, SharedLimiterBuilder};
use voussoir::tower::RateLimitLayer;

use crate::call::Call;
use crate::config::ClientLimit;

/// The limits of a route, or those that all other routes share.
#[derive(Debug)]
pub(crate) struct Limits {
    config: ClientLimit,
    limiter: RateLimiter,
    /// Replaces `limiter` if several gateways count together.
    shared: Option<SharedLimiter>,
}

impl Limits {
    /// Creates the limits of a `route`, or of none if its name is empty. Clients keep what they have used of
    /// the `old` ones.
    pub(crate) fn new(
        route: &str,
        config: &ClientLimit,
        redis: Option<&Redis>,
        old: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, ConfigError> {
        let (first, others) = plans(config);
        let builder = others.fold(RateLimiter::builder(first), RateLimiterBuilder::plan);
        let limiter = builder.max_keys(config.max_keys).build()?;
        let shared = redis.map(|redis| {
            let (first, others) = plans(config);
            let name = format!("gateway/{}", route.replace(':', "%3A"));
            others
                .fold(SharedLimiter::builder(name, first), SharedLimiterBuilder::plan)
                .build(redis)
        });
        let new = (limiter, shared.transpose()?);
        let (limiter, shared) = old.map_or(new, |old| (old.limiter.clone(), old.shared.clone()));
        Ok(Arc::new(Self { config: config.clone(), limiter, shared }))
    }

    /// Gives an old limiter the new options. Call it when the whole configuration is known to be valid.
    pub(crate) fn apply(&self) -> Result<(), ConfigError> {
        let (first, others) = plans(&self.config);
        let plans: Vec<_> = iter::once(first).chain(others).collect();
        self.shared.iter().try_for_each(|shared| shared.reconfigure(plans.clone()))?;
        self.limiter.set_max_keys(self.config.max_keys)?;
        self.limiter.reconfigure(plans)
    }

    /// Returns the layer, unless the limits are turned off.
    pub(crate) fn layer(&self) -> Option<RateLimitLayer> {
        let layer = self.shared.clone().map_or_else(|| by_client(self.limiter.clone()), by_client);
        self.config.enabled.then_some(layer)
    }

    /// Returns the number of clients.
    pub(crate) fn clients(&self) -> usize {
        self.limiter.len()
    }
}

fn by_client(limiter: impl RateLimit) -> RateLimitLayer {
    RateLimitLayer::by_key(limiter, |request| Some(Call::of(request)?.client.text().into()))
        .plan(|request| Call::of(request)?.plan.as_deref())
}

/// Returns the plan of clients that have none, and the other plans.
fn plans(config: &ClientLimit) -> (Plan, impl Iterator<Item = Plan>) {
    (
        Plan::new(&config.name, config.rate),
        config.plans.iter().map(|(name, rate)| Plan::new(name, *rate)),
    )
}
