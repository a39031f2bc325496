use core::future::ready;
use core::time::Duration;

use voussoir_core::{ConfigError, Sleep, duration};

use crate::blocking::{BlockingSleep, finish_at_once};
use crate::random::SharedRandom;

/// Injects errors and delays, to test how a system deals with them.
///
/// Wrap the call itself, so that retries, breakers, and timeouts treat the faults as those of the
/// callee.
///
/// ```
/// use voussoir_breaker::{Faults, FaultsConfig};
///
/// let mut config = FaultsConfig::default();
/// config.error_rate = 0.25;
/// let faults = Faults::new(config)?;
/// let call = || faults.call(std::thread::sleep, || "injected", || Ok(()));
/// let failed = (0..10_000).filter(|_| call().is_err()).count();
/// assert!((2_200..2_800).contains(&failed));
/// # Ok::<(), voussoir_breaker::ConfigError>(())
/// ```
#[derive(Debug)]
pub struct Faults {
    config: FaultsConfig,
    random: SharedRandom,
}

/// The configuration of [`Faults`]. By default, there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct FaultsConfig {
    /// The share of calls that fail.
    pub error_rate: f64,
    /// The share of calls that are delayed by a random time from `min_delay` to `max_delay`.
    pub delay_rate: f64,
    /// The shortest delay.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub min_delay: Duration,
    /// The longest delay.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub max_delay: Duration,
}

impl Faults {
    /// Creates the faults.
    ///
    /// # Errors
    ///
    /// Returns an error if a share is not between 0 and 1, or the range of delays is empty.
    pub fn new(config: FaultsConfig) -> Result<Self, ConfigError> {
        for (option, share) in
            [("error_rate", config.error_rate), ("delay_rate", config.delay_rate)]
        {
            if !(0.0..=1.0).contains(&share) {
                return Err(ConfigError::new(option, share, "0 to 1"));
            }
        }
        if config.min_delay > config.max_delay {
            let min_delay = duration::text(config.min_delay);
            return Err(ConfigError::new("min_delay", min_delay, "at most `max_delay`"));
        }
        Ok(Self { config, random: SharedRandom::new(None) })
    }

    /// Calls `work`, or returns `error` instead. Delays the call with `sleep`.
    ///
    /// # Errors
    ///
    /// Returns the injected error or that of `work`.
    pub fn call<T, E>(
        &self,
        sleep: impl FnMut(Duration),
        error: impl FnOnce() -> E,
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        finish_at_once(self.call_async(BlockingSleep::new(sleep), error, || ready(work())))
    }

    /// Like [`call`](Self::call), but for a future.
    ///
    /// # Errors
    ///
    /// Returns the injected error or that of `work`.
    pub async fn call_async<T, E, F>(
        &self,
        sleep: impl Sleep,
        error: impl FnOnce() -> E,
        work: impl FnOnce() -> F,
    ) -> Result<T, E>
    where
        F: Future<Output = Result<T, E>>,
    {
        let (delay, fails) = self.draw();
        if let Some(delay) = delay {
            sleep.sleep(delay).await;
        }
        if fails { Err(error()) } else { work().await }
    }

    /// Returns the delay of the next call, and whether it fails.
    fn draw(&self) -> (Option<Duration>, bool) {
        let FaultsConfig { error_rate, delay_rate, min_delay, max_delay } = self.config;
        let mut random = self.random.random();
        let fails = random.fraction() < error_rate;
        let delay = (random.fraction() < delay_rate)
            .then(|| min_delay.saturating_add(random.up_to(max_delay.saturating_sub(min_delay))));
        (delay, fails)
    }
}
