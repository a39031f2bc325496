use alloc::sync::Arc;
use core::time::Duration;

use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, Nanos, SystemClock};

use super::CircuitBreaker;
use super::config::BreakerConfig;
use super::settings::Settings;
use super::window::Window;
use crate::event::{BreakerEvent, Observer};
use crate::random::SharedRandom;

/// A builder for a [`CircuitBreaker`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct CircuitBreakerBuilder<C = SystemClock> {
    config: BreakerConfig,
    seed: Option<u64>,
    observer: Observer,
    clock: C,
    /// Reads the clock where `C: ReadClock` is not known, such as in `drop`.
    now: fn(&C) -> Nanos,
}

#[cfg(feature = "std")]
const SYSTEM_NOW: fn(&SystemClock) -> Nanos = <SystemClock as ReadClock>::now;
/// Without `std` there is no system clock. An open breaker then sets its deadline at the next call.
#[cfg(not(feature = "std"))]
const SYSTEM_NOW: fn(&SystemClock) -> Nanos = |_| Nanos::MAX;

impl CircuitBreaker {
    /// Creates a builder with the default options.
    pub fn builder() -> CircuitBreakerBuilder {
        BreakerConfig::default().builder()
    }
}

impl BreakerConfig {
    /// Creates a builder with these options.
    pub fn builder(&self) -> CircuitBreakerBuilder {
        CircuitBreakerBuilder {
            config: *self,
            seed: None,
            observer: Observer::new(),
            clock: SystemClock,
            now: SYSTEM_NOW,
        }
    }
}

impl<C> CircuitBreakerBuilder<C> {
    /// Opens the breaker if at least this share of the calls in the window failed.
    pub fn failure_rate(mut self, rate: f64) -> Self {
        self.config.failure_rate = Some(rate);
        self
    }

    /// Opens the breaker if this many calls in the window failed, instead of a share.
    pub fn failure_count(mut self, count: u32) -> Self {
        self.config.failure_count = Some(count);
        self
    }

    /// Opens the breaker after this many failures in a row, instead of a share of the window.
    pub fn consecutive_failures(mut self, count: u32) -> Self {
        self.config.consecutive_failures = Some(count);
        self
    }

    /// Sets the calls over which the rates are computed: a number of calls, or a time.
    pub fn window(mut self, window: impl Into<Window>) -> Self {
        self.config.window = Some(window.into());
        self
    }

    /// Sets the number of calls in the window below which the rates do not count.
    pub fn min_calls(mut self, min_calls: u32) -> Self {
        self.config.min_calls = Some(min_calls);
        self
    }

    /// Also opens the breaker if at least this share of the calls took longer than `after`.
    ///
    /// Each call then reads the clock twice.
    pub fn slow_calls(mut self, rate: f64, after: Duration) -> Self {
        self.config.slow_rate = rate;
        self.config.slow_after = Some(after);
        self
    }

    /// Sets how long the breaker stays open at first.
    pub fn open_for(mut self, open_for: Duration) -> Self {
        self.config.open_for = open_for;
        self
    }

    /// Multiplies the open time by this factor each time the half-open calls fail.
    pub fn open_growth(mut self, factor: f64) -> Self {
        self.config.open_growth = factor;
        self
    }

    /// Limits the open time when it grows.
    pub fn max_open_for(mut self, max_open_for: Duration) -> Self {
        self.config.max_open_for = max_open_for;
        self
    }

    /// Varies each open time at random by up to this share, so that the breakers of many machines
    /// do not probe at the same moment.
    pub fn open_jitter(mut self, jitter: f64) -> Self {
        self.config.open_jitter = jitter;
        self
    }

    /// Sets the number of calls that pass while the breaker is half-open.
    pub fn half_open_calls(mut self, calls: u32) -> Self {
        self.config.half_open_calls = calls;
        self
    }

    /// Closes the breaker after this many successful half-open calls, whatever the rates are.
    pub fn half_open_successes(mut self, successes: u32) -> Self {
        self.config.half_open_successes = Some(successes);
        self
    }

    /// Sets how long to wait for the outcomes of the half-open calls before other calls may replace
    /// them.
    pub fn half_open_for(mut self, half_open_for: Duration) -> Self {
        self.config.half_open_for = Some(half_open_for);
        self
    }

    /// Admits a growing share of the calls, from a tenth to all, for this time after the half-open
    /// calls succeeded.
    pub fn ramp_up(mut self, ramp_up: Duration) -> Self {
        self.config.ramp_up = ramp_up;
        self
    }

    /// Seeds the random numbers for jitter and ramp-up. Without the feature `std`, the default seed
    /// is a constant.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Calls `observe` when the state changes and when the breaker refuses a call.
    pub fn observer(mut self, observe: impl Fn(&BreakerEvent) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observe));
        self
    }

    /// Sets the clock.
    pub fn clock<D: ReadClock>(self, clock: D) -> CircuitBreakerBuilder<D> {
        let Self { config, seed, observer, .. } = self;
        CircuitBreakerBuilder { config, seed, observer, clock, now: D::now }
    }

    /// Creates the breaker in the state `Closed`.
    ///
    /// # Errors
    ///
    /// Returns an error for the first option that is out of range.
    pub fn build(self) -> Result<CircuitBreaker<C>, ConfigError> {
        let settings = self.check()?;
        Ok(self.build_with(settings))
    }

    #[cfg(feature = "std")]
    pub(crate) fn with_observer(self, observer: Observer) -> Self {
        Self { observer, ..self }
    }

    pub(super) fn check(&self) -> Result<Settings, ConfigError> {
        Settings::new(&self.config)
    }

    pub(super) fn build_with(self, settings: Settings) -> CircuitBreaker<C> {
        let random = SharedRandom::new(self.seed);
        CircuitBreaker::new(settings, random, self.observer, (self.clock, self.now))
    }

    #[cfg(feature = "std")]
    pub(super) fn now(&self) -> Nanos {
        (self.now)(&self.clock)
    }
}
