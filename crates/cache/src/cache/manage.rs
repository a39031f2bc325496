//! Operations on many entries, or on the cache itself.

use alloc::vec::Vec;
use core::cmp::Reverse;
use core::hash::{BuildHasher, Hash};
use core::sync::atomic::Ordering;

use equivalent::Equivalent;
use voussoir_core::Nanos;
use voussoir_core::internal::ReadClock;

use super::{Cache, share};
use crate::RemovalCause;
use crate::engine::{Removed, fold};
use crate::shard::Shard;

impl<K: Hash + Eq, V, S: BuildHasher, C: ReadClock> Cache<K, V, S, C> {
    /// Changes one shard after the other, and reports the removed entries in between.
    fn change_shards<R>(
        &self,
        mut change: impl FnMut(usize, &mut Shard<K, V>, &mut Removed<K, V>) -> R,
    ) -> Vec<R> {
        let mut results = Vec::with_capacity(self.shards());
        for (index, shard) in self.shared.shards.iter().enumerate() {
            let mut removed = Removed::new();
            results.push(change(index, &mut shard.lock(), &mut removed));
            self.shared.settings.settle(removed, RemovalCause::Rejected);
        }
        results
    }

    /// Removes all entries at once. Values that are being loaded are not stored.
    ///
    /// Complexity: O(entries). [`invalidate_all`](Self::invalidate_all) is faster.
    pub fn clear(&self) {
        self.invalidate_if(|_, _| true);
    }

    /// Removes the entries for which `condition` holds, and returns their number.
    ///
    /// For a key that is being loaded and has no value yet, `condition` receives `None`. If it returns
    /// true, the loaded value is not stored. `condition` runs under the locks of the shards: it must not
    /// call the cache.
    ///
    /// ```
    /// use voussoir_cache::Cache;
    ///
    /// let stock = Cache::<&str, u32>::builder(100).build()?;
    /// stock.insert("lamp", 0);
    /// stock.insert("chair", 3);
    /// assert_eq!(stock.invalidate_if(|_, count| count == Some(&0)), 1);
    /// # Ok::<(), voussoir_cache::ConfigError>(())
    /// ```
    ///
    /// Complexity: O(entries).
    #[doc(alias = "retain")]
    pub fn invalidate_if(&self, mut condition: impl FnMut(&K, Option<&V>) -> bool) -> usize {
        let now = self.shared.now();
        let counts = self.change_shards(|_, Shard { engine, loads }, removed| {
            let loads = loads.invalidate(|load| {
                let old = engine.peek_aging(fold(load.hash), &load.key, now);
                condition(&load.key, old.map(|entry| entry.value))
            });
            let count = engine.remove_where(now, |key, value| condition(key, Some(value)), removed);
            (count, loads)
        });
        counts.into_iter().map(|(count, _)| count).sum()
    }

    /// Removes the entries with this tag, and returns their number.
    ///
    /// A value that is being loaded is not stored if it turns out to have the tag. Other loads are not
    /// affected.
    ///
    /// Complexity: O(shards + removed entries + loads under way).
    pub fn invalidate_tag(&self, tag: &str) -> usize {
        // Loaded values have tags only if there is a function that returns them.
        let has_tags = self.shared.settings.options_of.is_some();
        let counts = self.change_shards(|_, shard, removed| {
            if has_tags {
                shard.loads.iter().for_each(|load| load.waiters.invalidate_tag(tag));
            }
            shard.engine.remove_tagged(tag, removed)
        });
        counts.into_iter().sum()
    }

    /// Hides all entries at once, and removes them during later operations. Values that are being loaded
    /// are not stored.
    ///
    /// Complexity: O(shards), plus the entries that the last call has left.
    pub fn invalidate_all(&self) {
        self.change_shards(|_, shard, removed| {
            shard.engine.invalidate_all(removed);
            shard.loads.invalidate(|_| true)
        });
    }

    /// Removes all expired and invalidated entries, and releases memory that is no longer needed.
    /// Returns when the next entry expires: exactly if that is within 4 ms, otherwise slightly early.
    ///
    /// You need to call this only if observers must hear of expired entries in time, or to release
    /// memory after a spike.
    ///
    /// Complexity: O(shards + removed entries).
    pub fn run_pending(&self) -> Option<Nanos> {
        let now = self.shared.now();
        let next = self.change_shards(|_, shard, removed| {
            shard.loads.shrink();
            shard.engine.run_pending(now, removed)
        });
        next.into_iter().flatten().min()
    }

    /// Changes the capacity, to at least 1 per shard. Evicts what no longer fits, including pinned
    /// entries.
    ///
    /// Complexity: O(shards + evictions).
    pub fn resize(&self, capacity: u64) {
        let shards = self.shards();
        let capacity = capacity.max(shards as u64);
        let now = self.shared.now();
        let _resizing = self.shared.resizing.lock();
        // Raised first and lowered last, so that the weight never exceeds the reported capacity.
        self.shared.capacity.fetch_max(capacity, Ordering::AcqRel);
        if let Some(tuner) = &self.shared.tuner {
            tuner.resize(capacity);
        }
        self.change_shards(|index, shard, removed| {
            shard.engine.resize(share(capacity, shards, index), now, removed);
        });
        self.shared.capacity.store(capacity, Ordering::Release);
    }

    /// Pins the entry of `key`, and returns whether it exists.
    ///
    /// A pinned entry is not evicted to make room. It still expires, and can be removed, invalidated, or
    /// replaced by a value that is pinned too.
    ///
    /// Complexity: O(1).
    pub fn pin<Q>(&self, key: &Q) -> bool
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        self.set_pinned(key, true)
    }

    /// Unpins the entry of `key`, and returns whether it exists. Complexity: O(1).
    pub fn unpin<Q>(&self, key: &Q) -> bool
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        self.set_pinned(key, false)
    }

    fn set_pinned<Q>(&self, key: &Q, pinned: bool) -> bool
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let (now, place) = (self.shared.now(), self.shared.place(key));
        place.shard.lock().engine.pin(place.fold, key, now, pinned)
    }

    /// Returns clones of all entries, in no particular order, without recording a use. Copies one shard
    /// at a time. Complexity: O(entries).
    pub fn iter(&self) -> impl Iterator<Item = (K, V)>
    where
        K: Clone,
        V: Clone,
    {
        let now = self.shared.now();
        self.shared.shards.iter().flat_map(move |shard| {
            let engine = &shard.lock().engine;
            let pair = |slot| {
                let (key, value) = engine.pair(slot);
                (key.clone(), value.clone())
            };
            engine.current(now).map(pair).collect::<Vec<_>>()
        })
    }

    /// Returns clones of up to `n` entries, hottest first. The order is that of the policy within a
    /// shard, and approximate between shards. Complexity: O(entries).
    pub fn hottest(&self, n: usize) -> Vec<(K, V)>
    where
        K: Clone,
        V: Clone,
    {
        let now = self.shared.now();
        let mut ranked: Vec<(usize, u8, (K, V))> = Vec::new();
        for shard in &*self.shared.shards {
            let engine = &shard.lock().engine;
            for (rank, slot) in engine.hottest(now).into_iter().take(n).enumerate() {
                let (key, value) = engine.pair(slot);
                ranked.push((rank, engine.heat(slot), (key.clone(), value.clone())));
            }
        }
        ranked.sort_by_key(|&(rank, heat, _)| (rank, Reverse(heat)));
        ranked.into_iter().take(n).map(|(_, _, pair)| pair).collect()
    }
}
