use alloc::sync::Arc;
use core::time::Duration;

use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, SystemClock};

use super::{Parts, Policy};
use crate::breaker::CircuitBreaker;
use crate::breaker::config::BreakerConfig;
use crate::bulkhead::Bulkhead;
use crate::bulkhead::builder::BulkheadConfig;
use crate::event::{BreakerEvent, Observer};
use crate::hedge::Hedge;
use crate::hedge::builder::HedgeConfig;
use crate::retry::Retry;
use crate::retry::config::RetryConfig;
use crate::timeout::check_timeout;

/// The configuration of a [`Policy`]. Parts that you leave out do not exist.
///
/// ```
/// # #[cfg(feature = "serde")] {
/// use voussoir_breaker::PolicyConfig;
///
/// let config: PolicyConfig = toml::from_str(
///     r#"
///     timeout = "5s"
///     attempt_timeout = "2s"
///     retry = { backoff = "exponential 50ms cap 2s full jitter", idempotent = true }
///     breaker = { failure_rate = 0.5, open_for = "30s" }
///     bulkhead = { limit = 16, queue = 32 }
///     "#,
/// )?;
/// let policy = config.builder().build()?;
/// assert_eq!(policy.call(std::thread::sleep, |_attempt| "42".parse::<u32>()), Ok(42));
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct PolicyConfig {
    /// See [`PolicyBuilder::timeout`].
    #[cfg_attr(feature = "serde", serde(with = "crate::optional_duration"))]
    pub timeout: Option<Duration>,
    /// See [`PolicyBuilder::attempt_timeout`].
    #[cfg_attr(feature = "serde", serde(with = "crate::optional_duration"))]
    pub attempt_timeout: Option<Duration>,
    /// See [`PolicyBuilder::idempotent`].
    pub idempotent: bool,
    /// See [`PolicyBuilder::retry_refused`].
    pub retry_refused: bool,
    /// See [`PolicyBuilder::retry`].
    pub retry: Option<RetryConfig>,
    /// See [`PolicyBuilder::hedge`].
    pub hedge: Option<HedgeConfig>,
    /// See [`PolicyBuilder::breaker`].
    pub breaker: Option<BreakerConfig>,
    /// See [`PolicyBuilder::bulkhead`].
    pub bulkhead: Option<BulkheadConfig>,
}

/// Creates a policy that only retries.
impl<C: Clone> From<Retry<C>> for Policy<C> {
    fn from(retry: Retry<C>) -> Self {
        let (clock, idempotent) = (retry.clock.clone(), retry.config.idempotent);
        let attempt_timeout = retry.config.attempt_timeout;
        let retry = Some(Arc::new(retry));
        Self::of(Parts { retry, attempt_timeout, ..Parts::none(clock) }, idempotent)
    }
}

/// Creates a policy that only hedges.
impl<C: Clone> From<Hedge<C>> for Policy<C> {
    fn from(hedge: Hedge<C>) -> Self {
        let clock = hedge.clock.clone();
        Self::of(Parts { hedge: Some(Arc::new(hedge)), ..Parts::none(clock) }, true)
    }
}

/// A builder for a [`Policy`].
#[derive(Debug)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct PolicyBuilder<C = SystemClock> {
    config: PolicyConfig,
    retry: Option<Arc<Retry<C>>>,
    hedge: Option<Arc<Hedge<C>>>,
    breaker: Option<Arc<CircuitBreaker<C>>>,
    bulkhead: Option<Arc<Bulkhead<C>>>,
    observer: Observer,
    clock: C,
    /// Whether `clock` was called after parts with another clock were added.
    lost_parts: bool,
}

impl Policy {
    /// Creates a builder without parts.
    pub fn builder() -> PolicyBuilder {
        PolicyConfig::default().builder()
    }
}

impl PolicyConfig {
    /// Creates a builder with these parts.
    ///
    /// Each policy gets parts of its own. To share a circuit breaker between policies, leave it out
    /// here and pass it to the builder.
    pub fn builder(&self) -> PolicyBuilder {
        PolicyBuilder {
            config: self.clone(),
            retry: None,
            hedge: None,
            breaker: None,
            bulkhead: None,
            observer: Observer::new(),
            clock: SystemClock,
            lost_parts: false,
        }
    }
}

impl<C> PolicyBuilder<C> {
    /// Limits the time of a whole call, with all its attempts and delays.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.config.timeout = Some(timeout);
        self
    }

    /// Limits the time of each attempt, without the wait for the bulkhead.
    pub fn attempt_timeout(mut self, attempt_timeout: Duration) -> Self {
        self.config.attempt_timeout = Some(attempt_timeout);
        self
    }

    /// Allows making calls twice. An idempotent `retry` has the same effect.
    pub fn idempotent(mut self) -> Self {
        self.config.idempotent = true;
        self
    }

    /// Also retries attempts that the circuit breaker refused.
    pub fn retry_refused(mut self) -> Self {
        self.config.retry_refused = true;
        self
    }

    /// Repeats failed attempts.
    pub fn retry(mut self, retry: impl Into<Arc<Retry<C>>>) -> Self {
        self.retry = Some(retry.into());
        self
    }

    /// Starts slow attempts of idempotent calls again.
    pub fn hedge(mut self, hedge: impl Into<Arc<Hedge<C>>>) -> Self {
        self.hedge = Some(hedge.into());
        self
    }

    /// Refuses attempts while the callee keeps failing.
    pub fn breaker(mut self, breaker: impl Into<Arc<CircuitBreaker<C>>>) -> Self {
        self.breaker = Some(breaker.into());
        self
    }

    /// Limits the number of attempts that run at the same time.
    pub fn bulkhead(mut self, bulkhead: impl Into<Arc<Bulkhead<C>>>) -> Self {
        self.bulkhead = Some(bulkhead.into());
        self
    }

    /// Calls `observe` with the events of the parts that the configuration describes. Parts that
    /// you pass in have observers of their own.
    pub fn observer(mut self, observe: impl Fn(&BreakerEvent) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observe));
        self
    }

    /// Sets the clock. Call this before you add parts, which must use the same clock.
    pub fn clock<D>(self, clock: D) -> PolicyBuilder<D> {
        let has_parts = self.retry.is_some()
            || self.hedge.is_some()
            || self.breaker.is_some()
            || self.bulkhead.is_some();
        PolicyBuilder {
            config: self.config,
            retry: None,
            hedge: None,
            breaker: None,
            bulkhead: None,
            observer: self.observer,
            clock,
            lost_parts: self.lost_parts || has_parts,
        }
    }
}

impl<C: ReadClock + Clone> PolicyBuilder<C> {
    /// Creates the policy.
    ///
    /// # Errors
    ///
    /// Returns an error for the first option that is out of range.
    pub fn build(self) -> Result<Policy<C>, ConfigError> {
        let Self { config, observer, clock, .. } = self;
        if self.lost_parts {
            return Err(ConfigError::new("clock", "set after a part", "before all parts"));
        }
        check_timeout("timeout", config.timeout)?;
        check_timeout("attempt_timeout", config.attempt_timeout)?;
        /// Returns the part that was passed in, or builds the configured one.
        macro_rules! part {
            ($part:ident) => {
                match (self.$part, &config.$part) {
                    (Some(part), _) => Some(part),
                    (None, Some(config)) => {
                        let builder = config.builder().with_observer(observer.clone());
                        Some(Arc::new(builder.clock(clock.clone()).build()?))
                    }
                    (None, None) => None,
                }
            };
        }
        let retry: Option<Arc<Retry<C>>> = part!(retry);
        let of_retry = retry.as_deref().map(|retry| &retry.config);
        // The shorter one of two limits counts.
        let attempt_timeout =
            [config.attempt_timeout, of_retry.and_then(|own| own.attempt_timeout)];
        let idempotent = config.idempotent || of_retry.is_some_and(|own| own.idempotent);
        let parts = Parts {
            timeout: config.timeout,
            hedge: part!(hedge),
            breaker: part!(breaker),
            bulkhead: part!(bulkhead),
            attempt_timeout: attempt_timeout.into_iter().flatten().min(),
            retry_refused: config.retry_refused,
            retry,
            clock,
        };
        Ok(Policy::of(parts, idempotent))
    }
}
