//! The cache that threads and tasks share.

mod bulk;
mod lead;
mod load;
mod manage;
#[cfg(all(test, voussoir_shuttle))]
mod schedules;
mod wait;

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{BuildHasher, Hash};
use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use core::time::Duration;

use ahash::RandomState;
use crossbeam_utils::CachePadded;
use equivalent::Equivalent;
use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, SystemClock};

use crate::builder::{CacheBuilder, Plan};
use crate::engine::{Engine, EntryMeta, Removed, fold};
use crate::load::LoadTable;
use crate::policy::{Setup, Tuner};
use crate::settings::Settings;
use crate::shard::{Shard, Shards, shard_of};
use crate::sync::{Lock, Mutex};
use crate::{CacheStats, Compute, EntryOptions, EvictionPolicy, Inserted, RemovalCause};

/// A concurrent cache. Clones share the same entries.
///
/// Reads return clones of the values, so `V` should be cheap to clone: small, or an `Arc`. To read a
/// value without cloning it, use [`get_with`](Self::get_with).
///
/// ```
/// use std::time::Duration;
/// use voussoir_cache::Cache;
///
/// let cache = Cache::<String, u32>::builder(10_000).ttl(Duration::from_secs(300)).build()?;
/// let answer = cache.get_or_load("answer", || "42".parse::<u32>())?;
/// assert_eq!(answer, 42);
/// assert_eq!(cache.get("answer"), Some(42));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Cache<K, V, S = RandomState, C = SystemClock> {
    shared: Arc<Shared<K, V, S, C>>,
}

struct Shared<K, V, S, C> {
    shards: Arc<Shards<K, V>>,
    hasher: S,
    clock: C,
    settings: Settings<K, V>,
    /// Whether any entry may expire. If not, no operation reads the clock.
    is_timed: AtomicBool,
    tuner: Option<Arc<Tuner>>,
    capacity: AtomicU64,
    /// Serializes calls of `resize`.
    resizing: Mutex<()>,
}

impl<K, V> Cache<K, V> {
    /// Returns a builder for a cache of at most `capacity` entries. With a
    /// [`weigher`](CacheBuilder::weigher), `capacity` is the maximum total weight.
    pub fn builder(capacity: u64) -> CacheBuilder<K, V> {
        CacheBuilder::new(capacity)
    }
}

/// Returns the share of `capacity` for one of several shards. The shares add up to `capacity`.
fn share(capacity: u64, shards: usize, index: usize) -> u64 {
    let (shards, index) = (shards as u64, index as u64);
    capacity / shards + u64::from(index < capacity % shards)
}

impl<K, V, S, C> Cache<K, V, S, C> {
    pub(crate) fn from_plan(plan: Plan<K, V, S, C>) -> Self {
        let Plan { capacity, policy, shards, seed, settings, hasher, clock } = plan;
        let unit = settings.weigher.is_none();
        let tuner = Setup::tuner(policy, capacity, unit, seed);
        let shard = |index| {
            let setup = Setup {
                capacity: share(capacity, shards, index),
                unit,
                seed: seed ^ index as u64,
                tuner: tuner.clone(),
            };
            let has_costs = settings.refresh.early.is_some();
            let engine = Engine::new(policy, &setup, settings.refresh.grace(), has_costs);
            CachePadded::new(Lock::new(Shard { engine, loads: LoadTable::new() }))
        };
        let is_timed = settings.is_timed() || !settings.negative_ttl.is_zero();
        Self {
            shared: Arc::new(Shared {
                shards: (0..shards).map(shard).collect(),
                hasher,
                clock,
                settings,
                is_timed: AtomicBool::new(is_timed),
                tuner,
                capacity: AtomicU64::new(capacity),
                resizing: Mutex::new(()),
            }),
        }
    }

    /// Returns the number of entries, including expired ones that were not reclaimed yet. It never
    /// exceeds the capacity.
    ///
    /// Complexity: O(shards).
    pub fn len(&self) -> usize {
        self.shared.shards.iter().map(|shard| shard.lock().engine.len()).sum()
    }

    /// Returns whether the cache is empty. Complexity: O(shards).
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the total weight, which is the number of entries if there is no weigher. It never exceeds
    /// the capacity.
    ///
    /// Complexity: O(shards).
    pub fn weight(&self) -> u64 {
        self.shared.shards.iter().map(|shard| shard.lock().engine.weight()).sum()
    }

    /// Returns the maximum total weight.
    pub fn capacity(&self) -> u64 {
        self.shared.capacity.load(Ordering::Acquire)
    }

    /// Returns the maximum weight of a single entry: the capacity of one shard.
    pub fn max_entry_weight(&self) -> u64 {
        self.capacity() / self.shared.shards.len() as u64
    }

    /// Returns the number of shards, each of which has its own lock.
    pub fn shards(&self) -> usize {
        self.shared.shards.len()
    }

    /// Returns the eviction policy.
    pub fn policy(&self) -> EvictionPolicy {
        self.shared.shards[0].lock().engine.policy().kind()
    }

    /// Returns counts of hits, misses, and removed entries. Complexity: O(shards).
    pub fn stats(&self) -> CacheStats {
        let observer_panics = self.shared.settings.observer_panics.load(Ordering::Relaxed);
        let mut stats = CacheStats { observer_panics, ..CacheStats::default() };
        for shard in &*self.shared.shards {
            stats += &shard.lock().engine;
        }
        stats
    }

    /// Returns the bytes on the heap, without what keys and values own there. Complexity: O(shards +
    /// tags).
    pub fn memory_bytes(&self) -> usize {
        let bytes = |shard: &Shard<K, V>| shard.engine.bytes() + shard.loads.bytes();
        size_of::<Shared<K, V, S, C>>()
            + size_of_val(&*self.shared.shards)
            + self.shared.shards.iter().map(|shard| bytes(&shard.lock())).sum::<usize>()
            + self.shared.tuner.as_ref().map_or(0, |tuner| tuner.bytes())
    }
}

/// Where a key belongs: its shard and its hash, whole and folded.
struct Place<'a, K, V> {
    shard: &'a Lock<Shard<K, V>>,
    hash: u64,
    fold: u32,
}

impl<K, V, S, C: ReadClock> Shared<K, V, S, C> {
    /// Returns the time, or zero if no entry can expire.
    #[inline]
    fn now(&self) -> Nanos {
        if self.is_timed.load(Ordering::Relaxed) { self.read_clock() } else { Nanos::ZERO }
    }

    #[inline(never)]
    fn read_clock(&self) -> Nanos {
        self.clock.now()
    }

    #[inline]
    fn place_of(&self, hash: u64) -> Place<'_, K, V> {
        Place { shard: shard_of(&self.shards, hash), hash, fold: fold(hash) }
    }
}

impl<K: Hash + Eq, V, S: BuildHasher, C: ReadClock> Shared<K, V, S, C> {
    #[inline]
    fn place<Q: Hash + ?Sized>(&self, key: &Q) -> Place<'_, K, V> {
        self.place_of(self.hasher.hash_one(key))
    }

    fn insert(&self, key: K, value: V, given: Option<&EntryOptions>) -> Inserted<V> {
        let own = if given.is_none() { self.settings.options_of(&key, &value) } else { None };
        let special = self.settings.special_meta(&key, &value, given.or(own.as_ref()));
        let meta = special.as_ref().unwrap_or(&EntryMeta::PLAIN);
        let (now, place) = (self.now(), self.place(&key));
        let mut removed = Removed::new();
        let mut shard = place.shard.lock();
        let overtaken = shard.replace_load(place.hash, &key);
        let result = shard.engine.insert(place.fold, key, value, meta, now, &mut removed);
        drop(shard);
        drop(overtaken);
        match result {
            Ok(outcome) => {
                let old = self.settings.settle(removed, RemovalCause::Replaced);
                outcome.with(old.map(|(_, value)| value))
            }
            Err((key, value)) => {
                self.settings.settle(removed, RemovalCause::Rejected);
                self.reject(key, value)
            }
        }
    }

    /// Reports a value that was not stored, and returns it.
    fn reject(&self, key: K, value: V) -> Inserted<V> {
        let mut removed = Removed::new();
        removed.push(key, value, RemovalCause::Rejected);
        match self.settings.settle(removed, RemovalCause::Rejected) {
            Some((_, value)) => Inserted::Rejected(value),
            None => Inserted::New,
        }
    }
}

impl<K: Hash + Eq, V, S: BuildHasher, C: ReadClock> Cache<K, V, S, C> {
    /// Returns the value of `key`, and records the use.
    ///
    /// Clones the value under the lock of a shard. If cloning does more than copy a few bytes, store an
    /// `Arc`. A `Clone` that calls the cache deadlocks; with debug assertions it panics.
    ///
    /// Complexity: O(1), without allocation.
    #[inline]
    pub fn get<Q>(&self, key: &Q) -> Option<V>
    where
        Q: Hash + Equivalent<K> + ?Sized,
        V: Clone,
    {
        self.get_with(key, V::clone)
    }

    /// Returns the result of `read` for the value of `key`, and records the use.
    ///
    /// `read` runs under the lock of a shard: it must be short and must not call the cache.
    ///
    /// Complexity: O(1).
    #[inline]
    pub fn get_with<Q, R>(&self, key: &Q, read: impl FnOnce(&V) -> R) -> Option<R>
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let (now, place) = (self.shared.now(), self.shared.place(key));
        let mut shard = place.shard.lock();
        shard.engine.get(place.fold, key, now).map(read)
    }

    /// Returns the values of several keys, in the order of the keys.
    ///
    /// Looks up one key at a time, so other threads may change entries in between.
    ///
    /// Complexity: O(keys).
    pub fn get_many<'a, Q>(&self, keys: impl IntoIterator<Item = &'a Q>) -> Vec<Option<V>>
    where
        Q: Hash + Equivalent<K> + ?Sized + 'a,
        V: Clone,
    {
        keys.into_iter().map(|key| self.get(key)).collect()
    }

    /// Returns the value of `key` without recording a use. Complexity: O(1).
    pub fn peek<Q>(&self, key: &Q) -> Option<V>
    where
        Q: Hash + Equivalent<K> + ?Sized,
        V: Clone,
    {
        let (now, place) = (self.shared.now(), self.shared.place(key));
        place.shard.lock().engine.peek(place.fold, key, now).cloned()
    }

    /// Returns whether there is a value of `key`, without recording a use. Complexity: O(1).
    pub fn contains_key<Q>(&self, key: &Q) -> bool
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let (now, place) = (self.shared.now(), self.shared.place(key));
        place.shard.lock().engine.peek(place.fold, key, now).is_some()
    }

    /// Stores a value. It also replaces the result of a load of `key` that is under way.
    ///
    /// Complexity: O(1), amortized over evictions.
    pub fn insert(&self, key: K, value: V) -> Inserted<V> {
        self.shared.insert(key, value, None)
    }

    /// Stores a value with its own time to live, tags, or pin.
    ///
    /// Complexity: O(1 + tags), amortized over evictions.
    pub fn insert_with(&self, key: K, value: V, options: &EntryOptions) -> Inserted<V> {
        if options.ttl.is_some() || options.idle.is_some() {
            self.shared.is_timed.store(true, Ordering::Relaxed);
        }
        self.shared.insert(key, value, Some(options))
    }

    /// Stores a value unless `key` has one.
    ///
    /// # Errors
    ///
    /// Returns the value if it was not stored.
    ///
    /// Complexity: O(1), amortized over evictions.
    pub fn insert_if_absent(&self, key: K, value: V) -> Result<(), V> {
        let this = &*self.shared;
        let own = this.settings.options_of(&key, &value);
        let meta = this.settings.meta(&key, &value, own.as_ref(), Duration::ZERO);
        let (now, place) = (this.now(), this.place(&key));
        let mut removed = Removed::new();
        let mut shard = place.shard.lock();
        if shard.engine.peek(place.fold, &key, now).is_some() {
            drop(shard);
            return Err(value);
        }
        let overtaken = shard.replace_load(place.hash, &key);
        let result = shard.engine.insert(place.fold, key, value, &meta, now, &mut removed);
        drop(shard);
        drop(overtaken);
        this.settings.settle(removed, RemovalCause::Rejected);
        match result.map_err(|(key, value)| this.reject(key, value)) {
            Err(Inserted::Rejected(value)) => Err(value),
            _ => Ok(()),
        }
    }

    /// Changes the entry of `key` atomically: `decide` receives the current value and says what to do.
    /// Returns the old value if it was replaced or removed.
    ///
    /// `decide` runs under the lock of a shard, as do the weigher and
    /// [`entry_options`](CacheBuilder::entry_options) for the new value. They must be short and must not
    /// call the cache.
    ///
    /// ```
    /// use voussoir_cache::{Cache, Compute};
    ///
    /// let visits = Cache::<&str, u32>::builder(100).build()?;
    /// for page in ["/", "/about", "/"] {
    ///     visits.compute(page, |count| Compute::Put(count.unwrap_or(&0) + 1));
    /// }
    /// assert_eq!(visits.get("/"), Some(2));
    /// # Ok::<(), voussoir_cache::ConfigError>(())
    /// ```
    ///
    /// Complexity: O(1), amortized over evictions.
    pub fn compute(&self, key: K, decide: impl FnOnce(Option<&V>) -> Compute<V>) -> Option<V> {
        let this = &*self.shared;
        let (now, place) = (this.now(), this.place(&key));
        let mut removed = Removed::new();
        let mut shard = place.shard.lock();
        let decision = decide(shard.engine.peek(place.fold, &key, now));
        let (wanted, rejected) = match decision {
            Compute::Keep => return None,
            Compute::Put(value) => {
                let own = this.settings.options_of(&key, &value);
                let meta = this.settings.meta(&key, &value, own.as_ref(), Duration::ZERO);
                let overtaken = shard.replace_load(place.hash, &key);
                let result = shard.engine.insert(place.fold, key, value, &meta, now, &mut removed);
                drop(shard);
                drop(overtaken);
                (RemovalCause::Replaced, result.err())
            }
            Compute::Remove => {
                let load = shard.invalidate_load(place.hash, &key);
                shard.engine.remove(place.fold, &key, now, |_, _| true, &mut removed);
                drop(shard);
                drop(load);
                (RemovalCause::Removed, None)
            }
        };
        let old = this.settings.settle(removed, wanted).map(|(_, value)| value);
        if let Some((key, value)) = rejected {
            this.reject(key, value);
        }
        old
    }

    /// Removes and returns the value of `key`. The result of a load that is under way is not stored.
    ///
    /// Complexity: O(1).
    #[doc(alias = "invalidate")]
    pub fn remove<Q>(&self, key: &Q) -> Option<V>
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        self.remove_if(key, |_, _| true)
    }

    /// Removes and returns the value of `key` if `condition` holds.
    ///
    /// `condition` runs under the lock of a shard: it must be short and must not call the cache.
    ///
    /// Complexity: O(1).
    pub fn remove_if<Q>(&self, key: &Q, condition: impl FnOnce(&K, &V) -> bool) -> Option<V>
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let this = &*self.shared;
        let (now, place) = (this.now(), this.place(key));
        let (mut removed, mut load) = (Removed::new(), None);
        let mut shard = place.shard.lock();
        let is_present = shard.engine.peek(place.fold, key, now).is_some();
        let is_removed = shard.engine.remove(place.fold, key, now, condition, &mut removed);
        // A missing key may be about to be loaded.
        if is_removed || !is_present {
            load = shard.invalidate_load(place.hash, key);
        }
        drop(shard);
        drop(load);
        this.settings.settle(removed, RemovalCause::Removed).map(|(_, value)| value)
    }
}

impl<K, V, S, C> Clone for Cache<K, V, S, C> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<K, V, S, C> fmt::Debug for Cache<K, V, S, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache")
            .field("policy", &self.policy())
            .field("len", &self.len())
            .field("weight", &self.weight())
            .field("capacity", &self.capacity())
            .field("shards", &self.shards())
            .finish_non_exhaustive()
    }
}
