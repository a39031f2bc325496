use alloc::borrow::ToOwned;
use alloc::vec::Vec;
use core::hash::{BuildHasher, Hash};
use core::sync::atomic::Ordering;

use equivalent::Equivalent;
use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, Nanos};

use super::{KeyedLimiter, Time};
use crate::algorithm::LimitAlgorithm;
use crate::reconfigure::ReconfigureMode;
use crate::shared_state::SharedState;
use crate::snapshot::LimiterSnapshot;

/// The tables shrink when the limiter holds less than an eighth of the keys that it held at its
/// peak.
const SHRINK_FACTOR: usize = 8;
/// Tables for fewer keys than this are too small to be worth shrinking.
const MIN_PEAK_KEYS: usize = 10_000;

impl<K, A: LimitAlgorithm, S, C> KeyedLimiter<K, A, S, C> {
    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.states.len()
    }

    /// Returns whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// Returns the memory of the limiter in bytes, without what the keys own on the heap.
    pub fn memory_bytes(&self) -> usize {
        self.states.memory_bytes()
    }

    /// Returns the algorithm.
    pub fn algorithm(&self) -> &A {
        &self.algorithm
    }

    pub(crate) fn max_keys(&self) -> usize {
        self.max_keys
    }

    /// Sets the largest number of keys. Keys above it stay until they are idle.
    pub(crate) fn clock(&self) -> &C {
        &self.clock
    }

    /// Removes all keys.
    pub(crate) fn clear(&self) {
        self.states.clear();
    }

    pub(crate) fn set_max_keys(&mut self, max_keys: usize) {
        self.max_keys = max_keys;
    }
}

impl<K: Eq + Hash, A: LimitAlgorithm, S: BuildHasher, C: ReadClock> KeyedLimiter<K, A, S, C> {
    /// Deletes the state of `key`, so that it starts with its whole limit. Returns whether there
    /// was a state.
    pub fn remove<Q>(&self, key: &Q) -> bool
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let was_held = self.states.remove(key).is_some();
        self.waiting.retry_first(self.waiting.hash(key));
        was_held
    }

    /// Evicts idle keys among the next `budget` slots and returns the number evicted.
    ///
    /// A key is idle if its whole limit is available. From 128 keys on, each new key also evicts some. Call this
    /// to release memory while no new keys arrive.
    pub fn evict_idle(&self, budget: usize) -> usize {
        self.evict_idle_at(self.clock.now(), budget)
    }

    pub(super) fn evict_idle_at(&self, now: Nanos, budget: usize) -> usize {
        let keep = |_: &K, state: &mut A::State| !self.algorithm.is_idle_at(now, state);
        let evicted = self.states.sweep(budget, keep).removed;
        self.release_memory();
        evicted
    }

    /// Shrinks the tables after a flood of keys.
    fn release_memory(&self) {
        let (keys, peak) = (self.len(), self.peak_keys.load(Ordering::Relaxed));
        if keys > peak {
            self.peak_keys.store(keys, Ordering::Relaxed);
        } else if peak >= MIN_PEAK_KEYS && keys < peak / SHRINK_FACTOR {
            // Only one thread does it, and at most once for each eightfold decrease.
            let order = Ordering::Relaxed;
            if self.peak_keys.compare_exchange(peak, keys, order, order).is_ok() {
                self.states.shrink_to_fit();
            }
        }
    }

    /// Changes the state of `key`, and lets its first waiting caller ask again. Returns `None` if the
    /// key is new and there is no room for it.
    pub(crate) fn try_update<Q, R>(
        &self,
        key: &Q,
        mut change: impl FnMut(Nanos, &mut A::State) -> R,
    ) -> Option<R>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let now = self.clock.now();
        let known = self.states.update(key, |state| change(now, state));
        let changed = known.or_else(|| self.try_insert(Time::Clock, key, &mut change));
        self.waiting.retry_first(self.waiting.hash(key));
        changed
    }

    /// Replaces the limit of all keys. `mode` says what happens to their available tokens.
    ///
    /// It needs exclusive access, so that checks do not need a lock to read the limit. If you share
    /// the limiter, keep it in an `ArcSwap` or behind a lock.
    ///
    /// # Errors
    ///
    /// Returns the option that is invalid. The limiter then keeps the old limit.
    pub fn reconfigure(&mut self, algorithm: A, mode: ReconfigureMode) -> Result<(), ConfigError> {
        algorithm.validate()?;
        let (now, old) = (self.clock.now(), self.algorithm);
        let convert = |state: &A::State| algorithm.convert_at(now, &old, state, mode);
        self.states.for_each(|_, state| *state = convert(state));
        let overflow_state = self.overflow_state.read(convert);
        self.overflow_state = algorithm.new_shared();
        self.overflow_state.update(|new| new.clone_from(&overflow_state));
        self.algorithm = algorithm;
        Ok(())
    }

    /// Returns the state of each key that is not idle, in a form that can be saved.
    pub fn snapshot(&self) -> Vec<(K, LimiterSnapshot)>
    where
        K: Clone,
    {
        let now = self.clock.now();
        let mut keys = Vec::with_capacity(self.len());
        self.states.for_each(|key, state| {
            let snapshot = self.algorithm.snapshot_at(now, state);
            if !snapshot.is_empty() {
                keys.push((key.clone(), snapshot));
            }
        });
        keys
    }

    /// Loads states that were saved from a limiter with the same limit. Returns the number of keys
    /// for which there was no room.
    pub fn restore(&self, keys: impl IntoIterator<Item = (K, LimiterSnapshot)>) -> usize
    where
        K: Clone,
    {
        let mut skipped = 0;
        for (key, snapshot) in keys {
            let restore = |now, state: &mut A::State| {
                *state = self.algorithm.restore_at(now, &snapshot);
            };
            skipped += usize::from(self.try_update(&key, restore).is_none());
        }
        skipped
    }
}
