use alloc::sync::Arc;
use core::time::Duration;

use voussoir_core::{ConfigError, SystemClock, duration};

use super::latencies::Latencies;
use super::{Delay, Hedge};
use crate::event::{BreakerEvent, Observer};
use crate::retry_budget::RetryBudget;

/// The configuration of a [`Hedge`].
#[derive(Clone, Copy, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct HedgeConfig {
    /// See [`HedgeBuilder::delay`]. By default, the quantile decides.
    #[cfg_attr(feature = "serde", serde(with = "crate::optional_duration"))]
    pub delay: Option<Duration>,
    /// See [`HedgeBuilder::quantile`]. The default is 0.95.
    pub quantile: Option<f64>,
    /// See [`HedgeBuilder::min_calls`]. The default is 20.
    pub min_calls: u32,
    /// See [`HedgeBuilder::max_hedges`]. The default is 1.
    pub max_hedges: u32,
    /// See [`HedgeBuilder::max_ratio`]. The default is 0.1.
    pub max_ratio: f64,
}

impl Default for HedgeConfig {
    fn default() -> Self {
        Self { delay: None, quantile: None, min_calls: 20, max_hedges: 1, max_ratio: 0.1 }
    }
}

/// A builder for a [`Hedge`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until you call `build`"]
pub struct HedgeBuilder<C = SystemClock> {
    config: HedgeConfig,
    observer: Observer,
    clock: C,
}

impl Hedge {
    /// Creates a builder with the default options.
    ///
    /// | option | default | why |
    /// |---|---|---|
    /// | `quantile` | 0.95 | starts one call in twenty again |
    /// | `min_calls` | 20 | a quantile of fewer calls is chance |
    /// | `max_hedges` | 1 | a second slow attempt is rarely bad luck |
    /// | `max_ratio` | 0.1 | at most 1.1 times the load, even if all calls are slow |
    pub fn builder() -> HedgeBuilder {
        HedgeConfig::default().builder()
    }
}

impl HedgeConfig {
    /// Creates a builder with these options.
    pub const fn builder(&self) -> HedgeBuilder {
        HedgeBuilder { config: *self, observer: Observer::new(), clock: SystemClock }
    }
}

impl<C> HedgeBuilder<C> {
    /// Starts another attempt when a call has taken this long.
    pub fn delay(mut self, delay: Duration) -> Self {
        self.config.delay = Some(delay);
        self
    }

    /// Starts another attempt when a call has taken longer than this share of the last calls.
    ///
    /// The hedge measures the last 500 to 1,000 calls with a precision of 1/16. This takes 2 KB.
    pub fn quantile(mut self, share: f64) -> Self {
        self.config.quantile = Some(share);
        self
    }

    /// Sets the number of calls that must be measured before the first hedge.
    pub fn min_calls(mut self, min_calls: u32) -> Self {
        self.config.min_calls = min_calls;
        self
    }

    /// Sets how many attempts may follow the first one, each after another delay.
    pub fn max_hedges(mut self, max_hedges: u32) -> Self {
        self.config.max_hedges = max_hedges;
        self
    }

    /// Limits the number of additional attempts to this share of the calls.
    pub fn max_ratio(mut self, max_ratio: f64) -> Self {
        self.config.max_ratio = max_ratio;
        self
    }

    /// Calls `observe` when another attempt starts, and when it answers first.
    pub fn observer(mut self, observe: impl Fn(&BreakerEvent) + Send + Sync + 'static) -> Self {
        self.observer.add(Arc::new(observe));
        self
    }

    /// Sets the clock.
    pub fn clock<D>(self, clock: D) -> HedgeBuilder<D> {
        let Self { config, observer, .. } = self;
        HedgeBuilder { config, observer, clock }
    }

    /// Creates the hedge.
    ///
    /// # Errors
    ///
    /// Returns an error for the first option that is out of range.
    pub fn build(self) -> Result<Hedge<C>, ConfigError> {
        let Self { config, observer, clock } = self;
        let delay = match (config.delay, config.quantile) {
            (Some(delay), None) => Delay::Fixed(delay),
            (Some(delay), Some(_)) => {
                let delay = duration::text(delay);
                return Err(ConfigError::new("delay", delay, "no `quantile` beside it"));
            }
            (None, share) => {
                let share = share.unwrap_or(0.95);
                if !(share > 0.0 && share < 1.0) {
                    return Err(ConfigError::new("quantile", share, "above 0 and below 1"));
                }
                Delay::Quantile(Latencies::new(share, config.min_calls))
            }
        };
        if config.max_hedges > 1_000 {
            return Err(ConfigError::new("max_hedges", config.max_hedges, "0 to 1000"));
        }
        if !(0.0..=1_000.0).contains(&config.max_ratio) {
            return Err(ConfigError::new("max_ratio", config.max_ratio, "0 to 1000"));
        }
        let budget = RetryBudget::ratio(config.max_ratio).per_second(0.0).build()?;
        Ok(Hedge { delay, max_hedges: config.max_hedges, budget, observer, clock })
    }

    #[cfg(feature = "std")]
    pub(crate) fn with_observer(self, observer: Observer) -> Self {
        Self { observer, ..self }
    }
}
