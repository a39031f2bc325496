use alloc::sync::Arc;
use core::time::Duration;

use voussoir_core::{ConfigError, SystemClock};

use super::Retry;
use super::config::RetryConfig;
use crate::backoff::Backoff;
use crate::event::{BreakerEvent, Observer};
use crate::random::SharedRandom;
use crate::retry_budget::RetryBudget;
use crate::timeout::check_timeout;

/// A builder for a [`Retry`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct RetryBuilder<C = SystemClock> {
    config: RetryConfig,
    budget: Option<Arc<RetryBudget>>,
    seed: Option<u64>,
    observer: Observer,
    clock: C,
}

impl Retry {
    /// Creates a builder with these delays and the default options.
    ///
    /// | option | default | why |
    /// |---|---|---|
    /// | `max_attempts` | 3 | as in the AWS SDKs and the SRE book: more retries rarely help |
    /// | `max_elapsed` | no limit | the timeout of a `Policy` is a better place |
    /// | `attempt_timeout` | no limit | only you know how long the work takes |
    /// | `max_retry_after` | 20 s | as in the AWS SDKs |
    /// | `idempotent` | no | paying twice is worse than not paying |
    /// | `budget` | none | share one budget among all clients of a callee |
    pub fn builder(backoff: Backoff) -> RetryBuilder {
        RetryConfig::new(backoff).builder()
    }
}

impl RetryConfig {
    /// Creates a builder with these options.
    pub fn builder(&self) -> RetryBuilder {
        RetryBuilder {
            config: self.clone(),
            budget: None,
            seed: None,
            observer: Observer::new(),
            clock: SystemClock,
        }
    }
}

impl<C> RetryBuilder<C> {
    /// Sets the largest number of attempts, including the first one.
    pub fn max_attempts(mut self, max_attempts: u32) -> Self {
        self.config.max_attempts = Some(max_attempts);
        self
    }

    /// Allows any number of attempts. Limit them with a time, a budget, or a deadline.
    pub fn unlimited_attempts(mut self) -> Self {
        self.config.max_attempts = None;
        self
    }

    /// Starts no attempt later than this after the first one. Shortens the last delay to fit.
    pub fn max_elapsed(mut self, max_elapsed: Duration) -> Self {
        self.config.max_elapsed = Some(max_elapsed);
        self
    }

    /// Limits the time of each attempt. A future is dropped then; other work finds the deadline in
    /// [`Attempt`](crate::Attempt).
    pub fn attempt_timeout(mut self, attempt_timeout: Duration) -> Self {
        self.config.attempt_timeout = Some(attempt_timeout);
        self
    }

    /// Gives up if the callee asks to wait for longer than this.
    pub fn max_retry_after(mut self, max_retry_after: Duration) -> Self {
        self.config.max_retry_after = max_retry_after;
        self
    }

    /// Allows doing the work twice. Otherwise, only errors are retried after which the work was
    /// certainly not done.
    pub fn idempotent(mut self) -> Self {
        self.config.idempotent = true;
        self
    }

    /// Sets the budget that must have a token for each retry. Share it among all clients of a
    /// callee.
    pub fn budget(mut self, budget: impl Into<Arc<RetryBudget>>) -> Self {
        self.budget = Some(budget.into());
        self
    }

    /// Seeds the random numbers for jitter. Without the feature `std`, the default seed is a
    /// constant.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Calls `observe` after each failed attempt and at the end of each call.
    pub fn observer(mut self, observe: impl Fn(&BreakerEvent) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observe));
        self
    }

    /// Sets the clock.
    pub fn clock<D>(self, clock: D) -> RetryBuilder<D> {
        let Self { config, budget, seed, observer, .. } = self;
        RetryBuilder { config, budget, seed, observer, clock }
    }

    /// Creates the retry.
    ///
    /// # Errors
    ///
    /// Returns an error for the first option that is out of range.
    pub fn build(self) -> Result<Retry<C>, ConfigError> {
        let Self { config, budget, seed, observer, clock } = self;
        if config.max_attempts == Some(0) {
            return Err(ConfigError::new("max_attempts", 0, "1 or more"));
        }
        check_timeout("attempt_timeout", config.attempt_timeout)?;
        let own_budget = config.budget.map(|own| own.builder().build()).transpose()?;
        let budget = budget.or_else(|| own_budget.map(Arc::new));
        Ok(Retry { config, budget, observer, random: SharedRandom::new(seed), clock })
    }

    #[cfg(feature = "std")]
    pub(crate) fn with_observer(self, observer: Observer) -> Self {
        Self { observer, ..self }
    }
}
