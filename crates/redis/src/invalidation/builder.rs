//! The options of an invalidator.

use std::hash::Hash;
use std::time::Duration;

use serde::de::DeserializeOwned;
use voussoir_cache::Cache;
use voussoir_core::ConfigError;

use super::CacheInvalidator;
use crate::connection::Redis;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The options of a [`CacheInvalidator`].
///
/// With the feature `serde`, you can read them from a file. Only the `name` is required:
///
/// ```toml
/// name = "users"
/// poll_interval = "100ms"
/// max_staleness = "5s"
/// ```
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
#[must_use = "a builder has no effect until you call `start`"]
pub struct CacheInvalidatorBuilder {
    pub(super) name: String,
    #[cfg_attr(feature = "serde", serde(default = "default_poll_interval"))]
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub(super) poll_interval: Duration,
    #[cfg_attr(feature = "serde", serde(default, with = "voussoir_core::duration::optional"))]
    pub(super) max_staleness: Option<Duration>,
}

// The types of the cache are not known yet. With these, callers need not name any.
impl CacheInvalidator<(), ()> {
    /// Returns a builder. Invalidators with the same `name` share their removals.
    pub fn builder(name: impl Into<String>) -> CacheInvalidatorBuilder {
        CacheInvalidatorBuilder {
            name: name.into(),
            poll_interval: default_poll_interval(),
            max_staleness: None,
        }
    }
}

impl CacheInvalidatorBuilder {
    /// Sets how often this node reads the log, and so how long it may serve a removed value. The
    /// default is 100 ms.
    ///
    /// Each poll is one call to Redis. The node's own removals are sent immediately.
    pub fn poll_interval(self, interval: Duration) -> Self {
        Self { poll_interval: interval, ..self }
    }

    /// Clears the cache whenever this node has been unable to read the log for `time`.
    ///
    /// While Redis is down, a removed value is then served for at most `time`, at the price of more
    /// loads and of losing the stale values. By default, the node keeps its values, so a Redis
    /// outage adds no load to the database.
    ///
    /// It does not help if only the node that removes the value is cut off from Redis.
    pub fn max_staleness(self, time: Duration) -> Self {
        Self { max_staleness: Some(time), ..self }
    }

    /// Starts the invalidator like [`CacheInvalidator::start`].
    ///
    /// # Errors
    ///
    /// Returns an error if `poll_interval` is not 1 ms to 1 day, or if `max_staleness` is less than
    /// twice that interval or more than 1 day.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    pub fn start<K, V>(
        self,
        redis: &Redis,
        cache: &Cache<K, V>,
    ) -> Result<CacheInvalidator<K, V>, ConfigError>
    where
        K: Hash + Eq + DeserializeOwned + Send + Sync + 'static,
        V: Send + Sync + 'static,
    {
        let interval = self.poll_interval;
        if !(Duration::from_millis(1)..=DAY).contains(&interval) {
            return Err(ConfigError::new("poll_interval", format!("{interval:?}"), "1ms to 1 day"));
        }

        if let Some(time) = self.max_staleness.filter(|it| !(interval * 2..=DAY).contains(it)) {
            let expected = "twice the poll_interval to 1 day";
            return Err(ConfigError::new("max_staleness", format!("{time:?}"), expected));
        }

        Ok(CacheInvalidator::with_options(redis, self, cache))
    }
}

fn default_poll_interval() -> Duration {
    Duration::from_millis(100)
}
