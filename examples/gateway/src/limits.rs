//! The rate limits of clients, which can depend on their plans.

use std::iter;
use std::sync::Arc;

use voussoir::ConfigError;
use voussoir::ratelimit::{Plan, RateLimiter, RateLimiterBuilder};
use voussoir::tower::RateLimitLayer;

use crate::call::Call;
use crate::config::ClientLimit;

/// The limits of a route, or those that all other routes share.
#[derive(Debug)]
pub(crate) struct Limits {
    config: ClientLimit,
    limiter: RateLimiter,
}

impl Limits {
    /// Creates the limits. Clients keep what they have used of the `old` ones, unless `max_keys` changes.
    pub(crate) fn new(
        config: &ClientLimit,
        old: Option<&Arc<Self>>,
    ) -> Result<Arc<Self>, ConfigError> {
        let (first, others) = plans(config);
        let builder = others.fold(RateLimiter::builder(first), RateLimiterBuilder::plan);
        let new = builder.max_keys(config.max_keys).build()?;
        let old = old.filter(|old| old.config.max_keys == config.max_keys);
        Ok(Arc::new(Self {
            config: config.clone(),
            limiter: old.map_or(new, |old| old.limiter.clone()),
        }))
    }

    /// Gives an old limiter the new plans. Call it when the whole configuration is known to be valid.
    pub(crate) fn apply(&self) -> Result<(), ConfigError> {
        let (first, others) = plans(&self.config);
        self.limiter.reconfigure(iter::once(first).chain(others).collect())
    }

    /// Returns the layer, unless the limits are turned off.
    pub(crate) fn layer(&self) -> Option<RateLimitLayer> {
        let layer = RateLimitLayer::by_key(self.limiter.clone(), |request| {
            Some(Call::of(request)?.client.text().into())
        });
        self.config.enabled.then(|| layer.plan(|request| Call::of(request)?.plan.as_deref()))
    }

    /// Returns the number of clients.
    pub(crate) fn clients(&self) -> usize {
        self.limiter.len()
    }
}

/// Returns the plan of clients that have none, and the other plans.
fn plans(config: &ClientLimit) -> (Plan, impl Iterator<Item = Plan>) {
    (
        Plan::new(&config.name, config.rate),
        config.plans.iter().map(|(name, rate)| Plan::new(name, *rate)),
    )
}
