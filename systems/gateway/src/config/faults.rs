//! The `faults` option of a route, which configures fault injection.

use std::time::Duration;

use serde::Deserialize;
use voussoir::{ConfigError, duration};

/// The faults to inject into a route's requests. By default, there are none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Faults {
    /// The share of requests that fail.
    pub(crate) error_rate: f64,
    /// The share of requests that are delayed by a random time from `min_delay` to `max_delay`.
    pub(crate) delay_rate: f64,
    #[serde(with = "duration")]
    pub(crate) min_delay: Duration,
    #[serde(with = "duration")]
    pub(crate) max_delay: Duration,
}

impl Faults {
    pub(crate) fn checked(self) -> Result<Self, ConfigError> {
        for (option, share) in [("error_rate", self.error_rate), ("delay_rate", self.delay_rate)] {
            if !(0.0..=1.0).contains(&share) {
                return Err(ConfigError::new(option, share, "0 to 1"));
            }
        }

        if self.min_delay > self.max_delay {
            return Err(ConfigError::new(
                "min_delay",
                duration::text(self.min_delay),
                "at most `max_delay`",
            ));
        }

        Ok(self)
    }
}
