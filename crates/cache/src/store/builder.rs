use alloc::sync::Arc;
use core::fmt;
use core::hash::Hash;
use core::time::Duration;

use voussoir_core::{ConfigError, Random, SystemClock, duration};

use super::behind::{Observer, WriteBehind};
use super::queue::WriteQueue;
use crate::CacheEvent;

/// The options of a [`WriteBehind`] that can be written in a configuration file.
///
/// With the feature `serde`, durations are text such as `"100ms"`, and missing options have their
/// defaults.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields, rename_all = "snake_case"))]
pub struct WriteBehindConfig {
    /// The most changes in a batch. A full batch is written at once. 128 by default, which a database
    /// accepts in one statement.
    pub batch_size: usize,
    /// How long a change waits for others. 100 ms by default, which is what a crash may cost.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub interval: Duration,
    /// The most pending changes. 65,536 by default.
    pub capacity: usize,
    /// Whether a change replaces a pending one of the same key, which is the default. Otherwise each
    /// change is written.
    pub coalesce: bool,
    /// How often a change is tried. 10 by default, which takes about 30 seconds.
    pub max_attempts: u32,
    /// How long a key waits after its first failure. The wait doubles with each further one, and half of
    /// it is random. 50 ms by default.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub backoff: Duration,
    /// The longest wait after a failure. 10 s by default.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub max_backoff: Duration,
}

impl Default for WriteBehindConfig {
    fn default() -> Self {
        Self {
            batch_size: 128,
            interval: Duration::from_millis(100),
            capacity: 65_536,
            coalesce: true,
            max_attempts: 10,
            backoff: Duration::from_millis(50),
            max_backoff: Duration::from_secs(10),
        }
    }
}

impl WriteBehindConfig {
    /// Returns a builder with these options.
    pub fn builder<K, V, St>(self, store: St) -> WriteBehindBuilder<K, V, St> {
        WriteBehindBuilder {
            config: self,
            store,
            clock: SystemClock,
            observer: Observer::new(),
            seed: None,
        }
    }
}

/// Configures a [`WriteBehind`].
#[must_use = "a builder does nothing until you call `build`"]
pub struct WriteBehindBuilder<K, V, St, C = SystemClock> {
    config: WriteBehindConfig,
    store: St,
    clock: C,
    observer: Observer<K, V>,
    seed: Option<u64>,
}

impl<K, V, St, C> WriteBehindBuilder<K, V, St, C> {
    /// Sets all options that a configuration file can contain.
    pub fn config(mut self, config: WriteBehindConfig) -> Self {
        self.config = config;
        self
    }

    /// Sets the clock.
    pub fn clock<T>(self, clock: T) -> WriteBehindBuilder<K, V, St, T> {
        let Self { config, store, observer, seed, .. } = self;
        WriteBehindBuilder { config, store, clock, observer, seed }
    }

    /// Calls `observer` for each change that is given up, and for changes that are lost when the queue is
    /// dropped. It runs outside all locks. Its panics are ignored.
    pub fn observer(
        mut self,
        observer: impl Fn(&CacheEvent<'_, K, V>) + Send + Sync + 'static,
    ) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Makes the random waits after failures the same in every run.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Builds the queue.
    ///
    /// # Errors
    ///
    /// Returns an error if `batch_size`, `capacity`, or `max_attempts` is 0, if `capacity` is less than
    /// `batch_size`, or if `backoff` is more than `max_backoff`.
    pub fn build(self) -> Result<WriteBehind<K, V, St, C>, ConfigError>
    where
        K: Eq + Hash + Clone,
        V: Clone,
    {
        let Self { config, store, clock, observer, seed } = self;
        if config.batch_size == 0 {
            return Err(ConfigError::new("batch_size", 0, "1 or more"));
        }
        if config.capacity < config.batch_size {
            return Err(ConfigError::new("capacity", config.capacity, "at least the batch size"));
        }
        if config.max_attempts == 0 {
            return Err(ConfigError::new("max_attempts", 0, "1 or more"));
        }
        if config.backoff > config.max_backoff {
            let given = duration::text(config.backoff);
            return Err(ConfigError::new("backoff", given, "at most the longest backoff"));
        }
        let random = seed.map_or_else(Random::from_entropy, Random::seeded);
        Ok(WriteBehind::new(WriteQueue::new(config, random), store, clock, observer))
    }
}

impl<K, V, St, C> fmt::Debug for WriteBehindBuilder<K, V, St, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteBehindBuilder").field("config", &self.config).finish_non_exhaustive()
    }
}
