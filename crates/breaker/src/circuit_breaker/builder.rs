//! The options of a circuit breaker.

use std::sync::Arc;
use std::time::Duration;

use voussoir_core::{Clock, ConfigError};

use crate::backoff::Backoff;
use crate::event::{BreakerEvent, Observer};

/// The options of a [`CircuitBreaker`](crate::CircuitBreaker). The [crate page](crate#defaults) explains the
/// defaults.
///
/// The breaker opens after [`consecutive_failures`](Self::consecutive_failures), or at the
/// [`failure_rate`](Self::failure_rate), whichever comes first.
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use = "a builder does nothing until you call `build`"]
pub struct CircuitBreakerBuilder {
    pub(super) consecutive_failures: u32,
    pub(super) failure_rate: f64,
    pub(super) min_calls: u32,
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(super) window: Duration,
    pub(super) open_for: Backoff,
    pub(super) half_open_calls: u32,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) clock: Clock,
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) observer: Observer,
}

impl Default for CircuitBreakerBuilder {
    fn default() -> Self {
        Self {
            consecutive_failures: 20,
            failure_rate: 0.5,
            min_calls: 20,
            window: Duration::from_secs(10),
            open_for: Backoff::exponential(Duration::from_secs(10)),
            half_open_calls: 5,
            clock: Clock::system(),
            observer: Observer::new(),
        }
    }
}

impl CircuitBreakerBuilder {
    /// Opens the breaker after this many failures in a row. The default is 20. To use only the rate, pass
    /// `u32::MAX`.
    pub fn consecutive_failures(self, consecutive_failures: u32) -> Self {
        Self { consecutive_failures, ..self }
    }

    /// Opens the breaker when a call fails and at least this share of the calls in the window has failed. The
    /// default is 0.5.
    ///
    /// The same share of the half-open calls opens it again.
    pub fn failure_rate(self, failure_rate: f64) -> Self {
        Self { failure_rate, ..self }
    }

    /// Sets the number of calls in the window below which the rate does not count. The default is 20. To use
    /// only failures in a row, pass `u32::MAX`.
    pub fn min_calls(self, min_calls: u32) -> Self {
        Self { min_calls, ..self }
    }

    /// Sets how long a call counts for the rate, with a precision of a tenth. The default is 10 s.
    pub fn window(self, window: Duration) -> Self {
        Self { window, ..self }
    }

    /// Sets how long the breaker stays open: a `Duration`, or a [`Backoff`] that advances each time the half-open
    /// calls fail. By default, the time doubles from 10 s up to 60 s.
    pub fn open_for(self, open_for: impl Into<Backoff>) -> Self {
        Self { open_for: open_for.into(), ..self }
    }

    /// Sets the number of calls that test whether the service is back. The default is 5.
    pub fn half_open_calls(self, half_open_calls: u32) -> Self {
        Self { half_open_calls, ..self }
    }

    /// Sets the clock. In a policy, the breaker uses the clock of the policy instead.
    pub fn clock(self, clock: impl Into<Clock>) -> Self {
        Self { clock: clock.into(), ..self }
    }

    /// Adds a closure that hears changes of the state, and refused calls.
    pub fn observer(mut self, observe: impl Fn(&BreakerEvent) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observe));
        self
    }

    pub(crate) fn check(&self) -> Result<(), ConfigError> {
        for (option, count) in [
            ("consecutive_failures", self.consecutive_failures),
            ("min_calls", self.min_calls),
            ("half_open_calls", self.half_open_calls),
        ] {
            if count == 0 {
                return Err(ConfigError::new(option, count, "1 or more"));
            }
        }
        for (option, time) in [("window", self.window), ("open_for", self.open_for.delay(1))] {
            if time.is_zero() {
                return Err(ConfigError::new(option, "0s", "more than 0s"));
            }
        }
        if !(self.failure_rate > 0.0 && self.failure_rate <= 1.0) {
            return Err(ConfigError::new(
                "failure_rate",
                self.failure_rate,
                "more than 0, and at most 1",
            ));
        }
        Ok(())
    }
}
