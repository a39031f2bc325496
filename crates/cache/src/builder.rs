use alloc::format;
use alloc::sync::Arc;
use core::fmt;
use core::time::Duration;
use std::thread;

use ahash::RandomState;
use voussoir_core::{ConfigError, Random, SystemClock, duration};

use crate::refresh::RefreshRules;
use crate::settings::{Observer, OptionsOf, Settings, Weigher};
use crate::{Cache, CacheConfig, CacheEvent, EntryOptions, EvictionPolicy};

/// The least capacity of a shard. Smaller shards lower the hit ratio.
const MIN_PER_SHARD: u64 = 512;

/// The most shards.
const MAX_SHARDS: usize = 1 << 12;

/// The most shards of a weighted cache by default. An entry must fit into one shard, so the default must
/// not depend on the number of processors.
const MAX_WEIGHTED_SHARDS: usize = 16;

/// Configures a [`Cache`]. The crate page lists the defaults.
#[must_use = "a builder does nothing until you call `build`"]
pub struct CacheBuilder<K, V, S = RandomState, C = SystemClock> {
    config: CacheConfig,
    share_errors: bool,
    seed: Option<u64>,
    weigher: Option<Weigher<K, V>>,
    options_of: Option<OptionsOf<K, V>>,
    observer: Observer<K, V>,
    hasher: S,
    clock: C,
}

/// A valid configuration.
pub(crate) struct Plan<K, V, S, C> {
    pub(crate) capacity: u64,
    pub(crate) policy: EvictionPolicy,
    pub(crate) shards: usize,
    pub(crate) seed: u64,
    pub(crate) settings: Settings<K, V>,
    pub(crate) hasher: S,
    pub(crate) clock: C,
}

impl<K, V> CacheBuilder<K, V> {
    pub(crate) fn new(capacity: u64) -> Self {
        Self::from_config(CacheConfig::new(capacity))
    }

    pub(crate) fn from_config(config: CacheConfig) -> Self {
        Self {
            config,
            share_errors: true,
            seed: None,
            weigher: None,
            options_of: None,
            observer: Observer::new(),
            hasher: RandomState::new(),
            clock: SystemClock,
        }
    }
}

impl<K, V, C> CacheBuilder<K, V, RandomState, C> {
    /// Makes hashes, evictions, jitter, and early refreshes the same in every run, for tests.
    ///
    /// The results repeat if a single thread calls the cache. They also depend on the number of
    /// [`shards`](Self::shards), so set that too if the machines differ. If you use your own hasher, call
    /// `seed` first and give the hasher a fixed seed.
    pub fn seed(mut self, seed: u64) -> Self {
        let mut random = Random::seeded(seed);
        let mut next = || random.next_u64();
        self.hasher = RandomState::with_seeds(next(), next(), next(), next());
        self.seed = Some(seed);
        self
    }
}

impl<K, V, S, C> CacheBuilder<K, V, S, C> {
    /// Sets what a full cache evicts.
    pub fn policy(mut self, policy: EvictionPolicy) -> Self {
        self.config.policy = policy;
        self
    }

    /// Sets how much each entry weighs, for example in bytes. The capacity then limits the total weight.
    ///
    /// `weigher` is called once for each value, outside all locks except in
    /// [`compute`](Cache::compute). A weight of 0 counts as 1. An entry that is heavier than
    /// [`max_entry_weight`](Cache::max_entry_weight) is [rejected](crate::Inserted::Rejected). That limit
    /// is at least a sixteenth of the capacity, or all of it with [`shards(1)`](Self::shards).
    pub fn weigher(mut self, weigher: impl Fn(&K, &V) -> u64 + Send + Sync + 'static) -> Self {
        self.weigher = Some(Arc::new(weigher));
        self
    }

    /// Sets how long entries live after they were inserted or loaded.
    #[doc(alias = "time_to_live")]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.config.ttl = Some(ttl);
        self
    }

    /// Sets how long entries may stay unused.
    #[doc(alias = "time_to_idle")]
    pub fn tti(mut self, tti: Duration) -> Self {
        self.config.tti = Some(tti);
        self
    }

    /// Shortens each time to live by a random share of up to `share`, so that entries that were inserted
    /// together do not expire together. `share` ranges from 0 to 1.
    pub fn jitter(mut self, share: f64) -> Self {
        self.config.jitter = share;
        self
    }

    /// Sets a function that returns the options of each new entry, such as its tags or time to live.
    /// It applies to inserted and to loaded values.
    ///
    /// ```
    /// use std::convert::Infallible;
    /// use voussoir_cache::{Cache, EntryOptions};
    ///
    /// // The value is the name of the shop that sells the product.
    /// let shops = Cache::<u32, String>::builder(100)
    ///     .entry_options(|_, shop| EntryOptions::new().tag(shop.as_str()))
    ///     .build()?;
    /// shops.get_or_load(&7, || Ok::<_, Infallible>("lamps".to_owned()))?;
    /// assert_eq!(shops.invalidate_tag("lamps"), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn entry_options(
        mut self,
        options: impl Fn(&K, &V) -> EntryOptions + Send + Sync + 'static,
    ) -> Self {
        self.options_of = Some(Arc::new(options));
        self
    }

    /// Calls `observer` for each removed entry and each load.
    ///
    /// The observer runs outside all locks, on the thread whose call caused the event, and may call the
    /// cache. If it panics, the cache counts that in its [statistics](crate::CacheStats::observer_panics).
    /// Entries that are dropped with the cache are not reported.
    #[doc(alias = "eviction_listener")]
    pub fn observer(
        mut self,
        observer: impl Fn(&CacheEvent<'_, K, V>) + Send + Sync + 'static,
    ) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Reloads values before they expire, by chance: more likely the closer the end is and the longer
    /// the last load took. A `beta` of 1 is usual, and higher values refresh earlier.
    pub fn early_refresh(mut self, beta: f64) -> Self {
        self.config.early_refresh = Some(beta);
        self
    }

    /// Reloads a value at the first call that could load it within the last `ahead` of its time to live.
    pub fn refresh_ahead(mut self, ahead: Duration) -> Self {
        self.config.refresh_ahead = ahead;
        self
    }

    /// Serves values for up to `grace` after they expired, while one caller reloads them.
    ///
    /// This applies to calls that can load. [`get`](Cache::get) never returns an expired value.
    pub fn stale_while_revalidate(mut self, grace: Duration) -> Self {
        self.config.stale_while_revalidate = grace;
        self
    }

    /// Serves values for up to `grace` after they expired, if they cannot be reloaded.
    ///
    /// One caller at a time reloads the value and waits for the result. All others receive the old value
    /// at once. After a failure nobody tries again for one second, or for the
    /// [`negative_ttl`](Self::negative_ttl) if there is one.
    pub fn stale_if_error(mut self, grace: Duration) -> Self {
        self.config.stale_if_error = grace;
        self
    }

    /// Remembers errors of loaders, and returns them to later callers for `ttl`.
    pub fn negative_ttl(mut self, ttl: Duration) -> Self {
        self.config.negative_ttl = ttl;
        self
    }

    /// Sets whether callers that wait for a load share its error, which is the default. Otherwise the
    /// error reaches only the caller whose loader failed, and the next one tries its own loader.
    pub fn share_errors(mut self, share: bool) -> Self {
        self.share_errors = share;
        self
    }

    /// Sets the number of shards, each with its own lock: a power of two, at most 4096.
    ///
    /// The default is 16 per processor. It is lower if a shard would hold fewer than 512 entries, and at
    /// most 16 if entries are weighted, because every entry must fit into one shard.
    pub fn shards(mut self, shards: usize) -> Self {
        self.config.shards = Some(shards);
        self
    }

    /// Sets the hasher for keys.
    ///
    /// The default, `ahash` with a random seed, is fast and protects against ordinary attempts to cause
    /// collisions. If attackers can choose the keys and measure response times, use
    /// [`std::hash::RandomState`]. It is slower by about 10 ns per call.
    pub fn hasher<T>(self, hasher: T) -> CacheBuilder<K, V, T, C> {
        let Self { config, share_errors, seed, weigher, options_of, observer, clock, .. } = self;
        CacheBuilder { config, share_errors, seed, weigher, options_of, observer, hasher, clock }
    }

    /// Sets the clock. The cache reads it only if entries can expire.
    pub fn clock<T>(self, clock: T) -> CacheBuilder<K, V, S, T> {
        let Self { config, share_errors, seed, weigher, options_of, observer, hasher, .. } = self;
        CacheBuilder { config, share_errors, seed, weigher, options_of, observer, hasher, clock }
    }

    /// Builds the cache.
    ///
    /// # Errors
    ///
    /// Returns an error for a capacity of 0, a `ttl` of 0, an invalid number of shards, a `jitter` outside
    /// 0 to 1, a `beta` that is not positive, a `refresh_ahead` that is not shorter than the `ttl`, and a
    /// `negative_ttl` without `share_errors`.
    pub fn build(self) -> Result<Cache<K, V, S, C>, ConfigError> {
        self.plan().map(Cache::from_plan)
    }

    fn plan(self) -> Result<Plan<K, V, S, C>, ConfigError> {
        let shards = self.valid_shards()?;
        let Self { config, share_errors, seed, weigher, options_of, observer, hasher, clock } =
            self;
        let CacheConfig { capacity, policy, ttl, jitter, negative_ttl, .. } = config;
        let error = |option, given: Duration, expected: &'static str| {
            Err(ConfigError::new(option, duration::text(given), expected))
        };
        if ttl == Some(Duration::ZERO) {
            return error("ttl", Duration::ZERO, "more than 0");
        }
        if !(0.0..=1.0).contains(&jitter) {
            return Err(ConfigError::new("jitter", jitter, "0 to 1"));
        }
        if let Some(beta) = config.early_refresh.filter(|beta| !(*beta > 0.0 && beta.is_finite())) {
            return Err(ConfigError::new("early_refresh", beta, "a positive number"));
        }
        if ttl.is_some_and(|ttl| config.refresh_ahead >= ttl) {
            return error("refresh_ahead", config.refresh_ahead, "less than the ttl");
        }
        if !negative_ttl.is_zero() && !share_errors {
            return error("negative_ttl", negative_ttl, "0 if errors are not shared");
        }
        let seed = seed.unwrap_or_else(|| Random::from_entropy().next_u64());
        let refresh = RefreshRules {
            early: config.early_refresh,
            ahead: config.refresh_ahead,
            stale_while_revalidate: config.stale_while_revalidate,
            stale_if_error: config.stale_if_error,
        };
        let mut settings = Settings {
            ttl,
            idle: config.tti.unwrap_or_default(),
            jitter,
            weigher,
            options_of,
            observer,
            refresh,
            refreshes: !refresh.is_off(),
            negative_ttl,
            share_errors,
            is_plain: false,
            random: seed.into(),
            observer_panics: 0.into(),
        };
        settings.is_plain = settings.weigher.is_none() && !settings.is_timed();
        Ok(Plan { capacity, policy, shards, seed, settings, hasher, clock })
    }

    fn valid_shards(&self) -> Result<usize, ConfigError> {
        let capacity = self.config.capacity;
        if capacity == 0 {
            return Err(ConfigError::new("capacity", 0, "1 or more"));
        }
        let max = usize::try_from(capacity).unwrap_or(usize::MAX).min(MAX_SHARDS);
        let Some(shards) = self.config.shards else {
            let processors = thread::available_parallelism().map_or(1, usize::from);
            let wanted = (processors * 16).next_power_of_two() as u64;
            let fitting = 1 << (capacity / MIN_PER_SHARD).max(1).ilog2();
            let is_weighted = self.weigher.is_some();
            let max = if is_weighted { MAX_WEIGHTED_SHARDS } else { MAX_SHARDS };
            return Ok(wanted.min(fitting).min(max as u64) as usize);
        };
        if !shards.is_power_of_two() || shards > max {
            let expected = format!("a power of two, at most {max}");
            return Err(ConfigError::new("shards", shards, expected));
        }
        Ok(shards)
    }
}

impl<K, V, S, C> fmt::Debug for CacheBuilder<K, V, S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CacheBuilder").field("config", &self.config).finish_non_exhaustive()
    }
}
