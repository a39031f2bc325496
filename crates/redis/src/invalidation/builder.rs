use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, watch};
use voussoir_cache::Cache;
use voussoir_core::ConfigError;

use super::log::Log;
use super::stats::Counters;
use super::task::{Progress, Task};
use super::{CacheInvalidator, Shared};
use crate::connection::Redis;

const DAY: Duration = Duration::from_hours(24);

/// The options of a [`CacheInvalidator`].
///
/// With the `serde` feature, you can read the options from a file. Only `name` is required:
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

// The key and value types are not known until `start`. Using `()` as a placeholder lets callers
// write `CacheInvalidator::builder` without type annotations.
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
    /// Sets how often this node polls Redis for removals, and therefore how long it may keep
    /// serving a value that another node has removed. The default is 100 ms.
    ///
    /// This node's own removals are sent immediately. With hundreds of nodes, the polls [add
    /// up](crate::operations#large-fleets).
    pub fn poll_interval(self, interval: Duration) -> Self {
        Self { poll_interval: interval, ..self }
    }

    /// Clears the cache whenever this node has been unable to read removals from Redis for `time`.
    ///
    /// By default, a node keeps its values while Redis is down, even if other nodes have removed
    /// them. This option limits that to `time`, at the cost of more loads, and of any stale values
    /// that the cache kept as a fallback. It does not help if only the node that removes a value is
    /// cut off.
    pub fn max_staleness(self, time: Duration) -> Self {
        Self { max_staleness: Some(time), ..self }
    }

    /// Starts an invalidator with these options. See [`CacheInvalidator::start`] for details.
    ///
    /// # Errors
    ///
    /// Returns an error if `poll_interval` is not between 1 ms and 1 day, or if `max_staleness` is
    /// less than twice the poll interval or more than 1 day.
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
            let expected = "at least twice the poll_interval, and at most 1 day";
            return Err(ConfigError::new("max_staleness", format!("{time:?}"), expected));
        }

        Ok(self.spawn(redis, cache))
    }

    pub(super) fn spawn<K, V>(self, redis: &Redis, cache: &Cache<K, V>) -> CacheInvalidator<K, V>
    where
        K: Hash + Eq + DeserializeOwned + Send + Sync + 'static,
        V: Send + Sync + 'static,
    {
        let shared = Arc::new(Shared {
            name: self.name.clone(),
            outbox: Mutex::default(),
            wake: Notify::new(),
            progress: watch::Sender::new(Progress::new()),
            counters: Counters::new(&self.name),
        });

        let log = Log::new(redis, &self.name);
        let task = Task { cache: cache.downgrade(), shared: Arc::clone(&shared), options: self };
        tokio::spawn(task.run(log));

        CacheInvalidator { cache: cache.clone(), shared }
    }
}

fn default_poll_interval() -> Duration {
    Duration::from_millis(100)
}
