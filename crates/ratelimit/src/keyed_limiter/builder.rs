use alloc::sync::Arc;
use core::hash::Hash;
use core::marker::PhantomData;
use core::sync::atomic::AtomicUsize;
use std::hash::RandomState;

use voussoir_core::internal::ShardedMap;
use voussoir_core::{ConfigError, SystemClock};

use super::KeyedLimiter;
use crate::algorithm::LimitAlgorithm;
use crate::limit::Limit;
use crate::observe::{LimiterEvent, Observer};
use crate::waiting::WaitLines;

const DEFAULT_MAX_KEYS: usize = 1_000_000;

/// Options of a [`KeyedLimiter`].
#[derive(Clone, Debug)]
#[must_use = "a builder has no effect until you call `build`"]
pub struct KeyedLimiterBuilder<K, A, S = RandomState, C = SystemClock> {
    algorithm: A,
    max_keys: usize,
    hasher: S,
    clock: C,
    observer: Observer,
    key: PhantomData<fn() -> K>,
}

impl<K> KeyedLimiter<K> {
    /// Returns a builder for a keyed limiter with this algorithm, or with a [`Limit`] from a
    /// configuration.
    pub fn builder<A: LimitAlgorithm>(algorithm: A) -> KeyedLimiterBuilder<K, A> {
        KeyedLimiterBuilder {
            algorithm,
            max_keys: DEFAULT_MAX_KEYS,
            hasher: RandomState::new(),
            clock: SystemClock,
            observer: Observer::new(),
            key: PhantomData,
        }
    }
}

impl<K, A: LimitAlgorithm, S, C> KeyedLimiterBuilder<K, A, S, C> {
    /// Sets the largest number of keys, 1,000,000 by default.
    pub fn max_keys(self, max_keys: usize) -> Self {
        Self { max_keys, ..self }
    }

    /// Sets the hasher. A fast one, such as that of `ahash`, saves about 10 ns per check. Use it
    /// only for keys that an attacker cannot choose.
    pub fn hasher<H>(self, hasher: H) -> KeyedLimiterBuilder<K, A, H, C> {
        let Self { algorithm, max_keys, clock, observer, key, .. } = self;
        KeyedLimiterBuilder { algorithm, max_keys, hasher, clock, observer, key }
    }

    /// Sets the clock, [`SystemClock`] by default.
    pub fn clock<D>(self, clock: D) -> KeyedLimiterBuilder<K, A, S, D> {
        let Self { algorithm, max_keys, hasher, observer, key, .. } = self;
        KeyedLimiterBuilder { algorithm, max_keys, hasher, clock, observer, key }
    }

    /// Calls `observer` after each decision. See [`observe`](crate::observe).
    pub fn observer(
        mut self,
        observer: impl Fn(&LimiterEvent<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Builds the limiter.
    ///
    /// # Errors
    ///
    /// Returns the option that is invalid, for example `max_keys` of 0 or a burst of 0.
    pub fn build(self) -> Result<KeyedLimiter<K, A, S, C>, ConfigError>
    where
        K: Eq + Hash,
    {
        self.algorithm.validate()?;
        if self.max_keys == 0 {
            return Err(ConfigError::new("max_keys", self.max_keys, "1 or more"));
        }
        Ok(KeyedLimiter {
            states: ShardedMap::with_hasher(self.hasher),
            max_keys: self.max_keys,
            peak_keys: AtomicUsize::new(0),
            overflow_state: self.algorithm.new_shared(),
            algorithm: self.algorithm,
            clock: self.clock,
            observer: self.observer,
            waiting: WaitLines::default(),
        })
    }
}

/// The configuration of a [`KeyedLimiter`], for use in your own configuration files.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::KeyedLimiterConfig;
///
/// # #[cfg(feature = "serde")] {
/// let config: KeyedLimiterConfig = toml::from_str(r#"
///     limit = "100/min burst 20"
///     max_keys = 50000
/// "#)?;
/// let limiter = config.builder::<String>().build()?;
/// assert_eq!(limiter.check("ada").remaining(), 19);
/// # }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct KeyedLimiterConfig {
    /// The limit of each key.
    pub limit: Limit,
    /// The largest number of keys, 1,000,000 by default.
    #[cfg_attr(feature = "serde", serde(default = "default_max_keys"))]
    pub max_keys: usize,
}

#[cfg(feature = "serde")]
fn default_max_keys() -> usize {
    DEFAULT_MAX_KEYS
}

impl KeyedLimiterConfig {
    /// Returns a builder with these options.
    pub fn builder<K>(&self) -> KeyedLimiterBuilder<K, Limit> {
        KeyedLimiter::builder(self.limit).max_keys(self.max_keys)
    }
}
