//! The format of the `--providers` file. The example `providers.toml` explains its fields.

use std::num::{NonZeroU16, NonZeroU32};
use std::time::Duration;

use serde::Deserialize;
use voussoir::breaker::{Backoff, CircuitBreakerBuilder};
use voussoir::ratelimit::Limit;

use super::signature::Secret;
use crate::delivery::Channel;

#[derive(Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) backoff: Backoff,
    pub(crate) attempts: NonZeroU32,
    pub(crate) provider: Vec<ProviderConfig>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            // Start at one second, so that a sign-in code is retried while the user still waits for
            // it. The cap limits how long messages keep waiting after an outage ends, and jitter
            // spreads out their retries.
            backoff: Backoff::exponential(Duration::from_secs(1))
                .cap(Duration::from_secs(600))
                .jitter(),
            attempts: const { NonZeroU32::new(20).unwrap() },
            provider: Vec::new(),
        }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProviderConfig {
    pub(crate) name: String,
    pub(super) channel: Channel,
    pub(super) url: String,
    pub(super) from: Option<String>,
    pub(super) unsubscribe: Option<String>,
    pub(super) secret: Option<Secret>,
    pub(super) rate_limit: Option<Limit>,
    pub(super) concurrency: Option<NonZeroU16>,
    #[serde(default, with = "voussoir::duration::optional")]
    pub(super) timeout: Option<Duration>,
    #[serde(default)]
    pub(super) breaker: CircuitBreakerBuilder,
}
