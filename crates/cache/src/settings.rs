//! The options of a cache about its entries, and how they apply to each entry.

use alloc::sync::Arc;
use core::fmt;
use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;

use voussoir_core::Random;

use crate::engine::{EntryMeta, Removed, RemovedEntry};
use crate::refresh::RefreshRules;
use crate::{CacheEvent, EntryOptions, RemovalCause};

pub(crate) type Weigher<K, V> = Arc<dyn Fn(&K, &V) -> u64 + Send + Sync>;
pub(crate) type OptionsOf<K, V> = Arc<dyn Fn(&K, &V) -> EntryOptions + Send + Sync>;
pub(crate) type Observer<K, V> =
    voussoir_core::internal::Observer<dyn Fn(&CacheEvent<'_, K, V>) + Send + Sync>;

pub(crate) struct Settings<K, V> {
    pub(crate) ttl: Option<Duration>,
    pub(crate) idle: Duration,
    pub(crate) jitter: f64,
    pub(crate) weigher: Option<Weigher<K, V>>,
    pub(crate) options_of: Option<OptionsOf<K, V>>,
    pub(crate) observer: Observer<K, V>,
    pub(crate) refresh: RefreshRules,
    /// Whether any of the refresh rules is on.
    pub(crate) refreshes: bool,
    /// How long errors of loaders are remembered. Zero is not at all.
    pub(crate) negative_ttl: Duration,
    pub(crate) share_errors: bool,
    /// Whether an entry weighs 1 and never expires, unless its own options say otherwise.
    pub(crate) is_plain: bool,
    /// The state of the random numbers for jitter and early refreshes.
    pub(crate) random: AtomicU64,
    pub(crate) observer_panics: AtomicU64,
}

/// How long a value whose reload failed is served without another attempt, unless the error is
/// remembered for longer.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl<K, V> Settings<K, V> {
    /// Returns whether entries expire without options of their own.
    pub(crate) fn is_timed(&self) -> bool {
        self.ttl.is_some() || !self.idle.is_zero() || self.options_of.is_some()
    }

    /// Returns how long a value is served without another attempt after a reload failed.
    pub(crate) fn retry_pause(&self) -> Duration {
        if self.negative_ttl.is_zero() { RETRY_PAUSE } else { self.negative_ttl }
    }

    /// Returns whether the time that loads take is needed.
    pub(crate) fn measures_loads(&self) -> bool {
        self.refresh.early.is_some() || !self.observer.is_empty()
    }

    /// Returns the seed of an independent random number.
    #[inline]
    pub(crate) fn draw(&self) -> u64 {
        self.random.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed)
    }

    /// Returns the options of a new entry: those that the caller gave, or those of its value.
    pub(crate) fn options_of(&self, key: &K, value: &V) -> Option<EntryOptions> {
        self.options_of.as_ref().map(|options_of| options_of(key, value))
    }

    /// Returns the meta data of a new entry, or `None` if it is [plain](EntryMeta::PLAIN).
    #[expect(clippy::inline_always, reason = "mostly a check of one flag")]
    #[inline(always)]
    pub(crate) fn special_meta<'a>(
        &self,
        key: &K,
        value: &V,
        options: Option<&'a EntryOptions>,
    ) -> Option<EntryMeta<'a>> {
        if self.is_plain && options.is_none() {
            return None;
        }
        Some(self.meta(key, value, options, Duration::ZERO))
    }

    /// Returns the meta data of a new entry. Calls the weigher, so it must not run under a lock.
    #[inline(never)]
    pub(crate) fn meta<'a>(
        &self,
        key: &K,
        value: &V,
        options: Option<&'a EntryOptions>,
        cost: Duration,
    ) -> EntryMeta<'a> {
        let ttl = options.and_then(|options| options.ttl).or_else(|| self.jittered_ttl());
        // Without a pause, an entry that lives no longer than `refresh_ahead` would be reloaded by
        // every read.
        let is_short = ttl.is_some_and(|ttl| ttl <= self.refresh.ahead);
        EntryMeta {
            weight: self.weigh(key, value),
            ttl,
            idle: options.and_then(|options| options.idle).unwrap_or(self.idle),
            quiet: ttl.filter(|_| is_short).unwrap_or_default() / 2,
            cost,
            options,
        }
    }

    fn weigh(&self, key: &K, value: &V) -> u64 {
        self.weigher.as_ref().map_or(1, |weigh| weigh(key, value).max(1))
    }

    #[inline]
    fn jittered_ttl(&self) -> Option<Duration> {
        let ttl = self.ttl?;
        if self.jitter == 0.0 {
            return Some(ttl);
        }
        let share = self.jitter * Random::seeded(self.draw()).fraction();
        // A time to live of zero would reject the entry.
        Some(ttl.saturating_sub(ttl.mul_f64(share)).max(Duration::from_nanos(1)))
    }

    /// Reports removed entries and drops them, except for the first one with the cause `wanted`.
    #[inline]
    pub(crate) fn settle(&self, removed: Removed<K, V>, wanted: RemovalCause) -> Option<(K, V)> {
        if !self.observer.is_empty() {
            return self.settle_all(removed, wanted);
        }
        match removed.only() {
            Ok(only) => only
                .filter(|entry| entry.cause == wanted)
                .map(|RemovedEntry { key, value, .. }| (key, value)),
            Err(several) => self.settle_all(several, wanted),
        }
    }

    #[inline(never)]
    fn settle_all(&self, removed: Removed<K, V>, wanted: RemovalCause) -> Option<(K, V)> {
        if !self.observer.is_empty() {
            // Reports all entries before it drops any, because a drop may panic.
            for RemovedEntry { key, value, cause } in removed.iter() {
                self.notify(&CacheEvent::Removed { key, value, cause: *cause });
            }
        }
        let mut found = None;
        for entry in removed.into_iter() {
            if entry.cause == wanted && found.is_none() {
                found = Some((entry.key, entry.value));
            }
        }
        found
    }

    /// Calls the observer. Its panics are counted and harm no caller.
    pub(crate) fn notify(&self, event: &CacheEvent<'_, K, V>) {
        let panics = self.observer.notify(|observe| observe(event));
        if panics > 0 {
            self.observer_panics.fetch_add(panics as u64, Ordering::Relaxed);
        }
    }
}

impl<K, V> fmt::Debug for Settings<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("ttl", &self.ttl)
            .field("idle", &self.idle)
            .field("refresh", &self.refresh)
            .finish_non_exhaustive()
    }
}
