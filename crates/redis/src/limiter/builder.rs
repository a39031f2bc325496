//! The options of a shared limiter.

use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use voussoir_core::{Clock, ConfigError};
use voussoir_ratelimit::observe::LimiterEvent;
use voussoir_ratelimit::{Limit, Plan, RateLimiter};

use super::{Observer, Shared, SharedLimiter, WhenDown};
use crate::connection::Redis;

/// The options of a [`SharedLimiter`]. With the feature `serde`, you can read `name`, `plans`, and `when_down`
/// from a file.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[must_use = "a builder has no effect until you call `build`"]
pub struct SharedLimiterBuilder {
    name: String,
    plans: Vec<Plan>,
    #[cfg_attr(feature = "serde", serde(default))]
    when_down: WhenDown,
    #[cfg_attr(feature = "serde", serde(skip))]
    clock: Clock,
    #[cfg_attr(feature = "serde", serde(skip))]
    observer: Observer,
}

impl SharedLimiter {
    /// Returns a builder. Limiters with the same `name` count together. `plan` is the limit or the [`Plan`] of all
    /// requests that name no other plan.
    pub fn builder(name: impl Into<String>, plan: impl Into<Plan>) -> SharedLimiterBuilder {
        SharedLimiterBuilder {
            name: name.into(),
            plans: vec![plan.into()],
            when_down: WhenDown::default(),
            clock: Clock::system(),
            observer: Observer::new(),
        }
    }
}

impl SharedLimiterBuilder {
    /// Adds a plan that requests can name.
    pub fn plan(mut self, plan: Plan) -> Self {
        self.plans.push(plan);
        self
    }

    /// Sets what happens while Redis does not answer. The default is `Local { nodes: 1 }`: each process allows the
    /// whole limit, so an outage neither stops your service nor leaves it without limits.
    pub fn when_down(self, when_down: WhenDown) -> Self {
        Self { when_down, ..self }
    }

    /// Sets the clock for decisions without Redis, [`Clock::system`] by default. Redis uses its own clock.
    pub fn clock(self, clock: impl Into<Clock>) -> Self {
        Self { clock: clock.into(), ..self }
    }

    /// Calls `observer` after each decision. See [`observe`](voussoir_ratelimit::observe).
    pub fn observer(
        mut self,
        observer: impl Fn(&LimiterEvent<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Builds a limiter that counts in `redis`.
    ///
    /// # Errors
    ///
    /// Returns an error if the name is empty or has a colon, if `nodes` is 0, if a period is not whole microseconds,
    /// or if the name of a plan is repeated or [invalid](Plan::new).
    pub fn build(self, redis: &Redis) -> Result<SharedLimiter, ConfigError> {
        let Self { name, plans, when_down, clock, observer } = self;
        if name.is_empty() || name.contains(':') {
            return Err(ConfigError::new("name", format!("{name:?}"), "a text without colons"));
        }
        if when_down == (WhenDown::Local { nodes: 0 }) {
            return Err(ConfigError::new("nodes", 0, "1 or more"));
        }
        let limiter = SharedLimiter(Arc::new(Shared {
            redis: redis.clone(),
            name,
            plans: RwLock::default(),
            denials: Mutex::default(),
            when_down,
            local: RateLimiter::builder(Limit::Blocked).clock(clock.clone()).build()?,
            clock,
            observer,
        }));
        limiter.reconfigure(plans)?;
        Ok(limiter)
    }
}
