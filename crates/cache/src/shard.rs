//! Everything that one lock protects: entries, their index, and the running loads.
//!
//! The entries fill the slots `0..len` without gaps. A new entry takes the slot of the one that it replaces or evicts.
//! When an entry is removed without a replacement, the last one moves into its slot.
//!
//! User code runs only while all tables are consistent, so its panics cannot damage the shard.

use std::borrow::Borrow;
use std::time::Duration;

use smallvec::SmallVec;

use crate::event::RemovalCause;
use crate::eviction::{Eviction, Evictor};
use crate::expiry::Lifetimes;
use crate::index::Index;
use crate::list::Lists;
use crate::load::table::{LoadId, LoadTable};
use crate::stats::CacheStats;

/// The slots that an insertion checks for expired entries. It adds only one, so the search keeps up.
const SWEEP_SLOTS: usize = 4;

/// Slots and the positions of the index have 32 bits.
const MAX_ENTRIES: usize = 1 << 31;

/// Entries that have left a shard. They are reported and dropped outside its lock.
pub(crate) type Removals<K, V> = SmallVec<[(K, V, RemovalCause); 2]>;

/// A value with the results of the options `weigher` and `ttl_by`.
pub(crate) struct NewValue<V> {
    pub(crate) value: V,
    pub(crate) weight: Option<u64>,
    pub(crate) ttl: Option<Duration>,
}

/// The slot of an entry that has left the index and its list, but whose key and value are still there.
#[derive(Clone, Copy)]
struct Vacancy {
    slot: usize,
    cause: RemovalCause,
}

pub(crate) struct Shard<K, V> {
    index: Index,
    entries: Lists<(K, V)>,
    evictor: Evictor,
    capacity: u64,
    pub(crate) weight: u64,
    pub(crate) lifetimes: Lifetimes,
    pub(crate) loads: LoadTable<K, V>,
    pub(crate) stats: CacheStats,
}

impl<K, V> Shard<K, V> {
    pub(crate) fn new(capacity: u64, eviction: Eviction, lifetimes: Lifetimes) -> Self {
        let evictor = Evictor::new(eviction, capacity);
        Self {
            index: Index::new(),
            entries: Lists::new(evictor.lists()),
            evictor,
            capacity,
            weight: 0,
            lifetimes,
            loads: LoadTable::new(),
            stats: CacheStats::default(),
        }
    }

    /// Returns the slot of `key`, even if its value has expired.
    #[inline]
    fn find<Q: Eq + ?Sized>(&self, hash: u64, key: &Q) -> Option<usize>
    where
        K: Borrow<Q>,
    {
        self.index.find(short(hash), |slot| self.entries[slot].item.0.borrow() == key)
    }

    #[inline]
    pub(crate) fn find_valid<Q: Eq + ?Sized>(&self, hash: u64, key: &Q) -> Option<usize>
    where
        K: Borrow<Q>,
    {
        self.find(hash, key).filter(|&slot| self.lifetimes.is_valid(slot))
    }

    /// Returns whether `key` has a valid or a stale value.
    pub(crate) fn is_kept<Q: Eq + ?Sized>(&self, hash: u64, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(hash, key).is_some_and(|slot| self.lifetimes.is_kept(slot))
    }

    pub(crate) fn value(&self, slot: usize) -> &V {
        &self.entries[slot].item.1
    }

    /// Returns the valid value of `key` without counting a read.
    pub(crate) fn peek<Q: Eq + ?Sized>(&self, hash: u64, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.find_valid(hash, key).map(|slot| self.value(slot))
    }

    /// Returns the slot of the valid value of `key`, and counts a hit or a miss.
    #[inline]
    pub(crate) fn read<Q: Eq + ?Sized>(&mut self, hash: u64, key: &Q) -> Option<usize>
    where
        K: Borrow<Q>,
    {
        let Some(slot) = self.find_valid(hash, key) else {
            self.stats.misses += 1;
            return None;
        };

        self.stats.hits += 1;
        self.lifetimes.touch(slot);
        self.evictor.hit(&mut self.entries, slot);
        Some(slot)
    }

    pub(crate) fn read_stale<Q: Eq + ?Sized>(&mut self, hash: u64, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let slot = self.find(hash, key).filter(|&slot| self.lifetimes.is_kept(slot))?;
        self.stats.stale_hits += 1;
        self.evictor.hit(&mut self.entries, slot);
        Some(self.value(slot))
    }

    /// Stores a value, and returns its slot unless it is rejected.
    #[inline]
    pub(crate) fn insert(
        &mut self,
        hash: u64,
        key: K,
        new: NewValue<V>,
        removals: &mut Removals<K, V>,
    ) -> Option<usize>
    where
        K: Eq,
    {
        self.loads.discard(hash, &key);
        self.store(hash, key, new, removals)
    }

    /// Like [`Self::insert`], but running loads may still replace the value.
    #[inline]
    pub(crate) fn store(
        &mut self,
        hash: u64,
        key: K,
        new: NewValue<V>,
        removals: &mut Removals<K, V>,
    ) -> Option<usize>
    where
        K: Eq,
    {
        self.sweep(removals);
        let old = self.find(hash, &key);

        let weight = new.weight.unwrap_or(1);
        if weight > self.capacity || self.lifetimes.expires_immediately(new.ttl) {
            if let Some(slot) = old {
                self.remove_slot(slot, RemovalCause::Replaced, removals);
            }
            self.stats.count(RemovalCause::Rejected);
            removals.push((key, new.value, RemovalCause::Rejected));
            return None;
        }

        let old_rank = old.map(|slot| self.entries[slot].rank);
        let vacancy = old.map(|slot| self.vacate(slot, RemovalCause::Replaced));
        let vacancy = self.make_room(weight, vacancy, removals);

        let hash = short(hash);
        let rank = old_rank.unwrap_or_else(|| self.evictor.admit(&mut self.entries, hash, weight));
        let slot = vacancy.map_or(self.len(), |vacancy| vacancy.slot);
        let left = self.entries.put(slot, (key, new.value), hash, rank, new.weight);
        if let (Some((key, value)), Some(Vacancy { cause, .. })) = (left, vacancy) {
            removals.push((key, value, cause));
        }

        self.lifetimes.begin(slot, new.ttl);
        self.index.insert(hash, slot);
        self.weight += weight;
        self.stats.inserted += 1;
        if old_rank.is_some() {
            self.evictor.hit(&mut self.entries, slot);
        }
        Some(slot)
    }

    pub(crate) fn remove<Q: Eq + ?Sized>(
        &mut self,
        hash: u64,
        key: &Q,
        removals: &mut Removals<K, V>,
    ) where
        K: Borrow<Q>,
    {
        self.loads.discard(hash, key);
        if let Some(slot) = self.find(hash, key) {
            self.remove_slot(slot, RemovalCause::Removed, removals);
        }
    }

    /// Removes a load that has ended without a value, and returns its key unless the load was discarded.
    pub(crate) fn fail_load(&mut self, id: LoadId) -> Option<K>
    where
        K: Eq,
    {
        let key = self.loads.remove(id)?.key;
        if let Some(slot) = self.find(id.hash, &key) {
            self.lifetimes.postpone_refresh(slot);
        }
        Some(key)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&K, &V) -> bool, removals: &mut Removals<K, V>) {
        for slot in (0..self.len()).rev() {
            let (key, value) = &self.entries[slot].item;
            if !keep(key, value) {
                self.remove_slot(slot, RemovalCause::Removed, removals);
            }
        }
        self.shrink();
    }

    /// Ends the backoffs of the keys whose values do not pass `keep`.
    pub(crate) fn end_backoffs_unless(&mut self, keep: impl Fn(&K, &V) -> bool)
    where
        K: Eq,
    {
        let ended = self.loads.backoffs().filter(|backoff| {
            self.find(backoff.hash, &backoff.key)
                .is_some_and(|slot| !keep(&backoff.key, self.value(slot)))
        });
        let hashes: Vec<_> = ended.map(|backoff| backoff.hash).collect();
        for hash in hashes {
            self.loads.end_backoff_by_hash(hash);
        }
    }

    pub(crate) fn remove_expired(&mut self, removals: &mut Removals<K, V>) {
        for slot in (0..self.len()).rev() {
            if !self.lifetimes.is_kept(slot) {
                self.remove_slot(slot, RemovalCause::Expired, removals);
            }
        }
        self.shrink();
    }

    pub(crate) fn valid_entries(&self) -> impl Iterator<Item = &(K, V)> {
        let slots = (0..self.len()).filter(|&slot| self.lifetimes.is_valid(slot));
        slots.map(|slot| &self.entries[slot].item)
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.index.memory_bytes()
            + self.entries.memory_bytes()
            + self.lifetimes.memory_bytes()
            + self.evictor.memory_bytes()
            + self.loads.memory_bytes()
    }

    #[inline]
    fn sweep(&mut self, removals: &mut Removals<K, V>) {
        for _ in 0..SWEEP_SLOTS {
            let Some(slot) = self.lifetimes.next_to_check() else { break };
            if !self.lifetimes.is_kept(slot) {
                self.remove_slot(slot, RemovalCause::Expired, removals);
            }
        }
    }

    /// Evicts entries until `weight` fits, and returns the vacancy that the last one has left.
    #[inline]
    fn make_room(
        &mut self,
        weight: u64,
        mut vacancy: Option<Vacancy>,
        removals: &mut Removals<K, V>,
    ) -> Option<Vacancy> {
        while self.capacity - self.weight < weight
            || (self.len() == MAX_ENTRIES && vacancy.is_none())
        {
            // The policy must not choose a vacant slot.
            if let Some(vacancy) = vacancy.take() {
                self.close(vacancy, removals);
            }

            let Some(slot) = self.evictor.victim(&mut self.entries, weight) else { break };
            vacancy = Some(self.vacate(slot, RemovalCause::Capacity));
        }

        if vacancy.is_none() && self.len() == self.entries.capacity() {
            // Doubles the slots, but not beyond the most entries that the shard can hold.
            let len = self.len() as u64;
            let more = len.clamp(1, self.capacity - len) as usize;
            self.entries.reserve_exact(more);
            self.lifetimes.reserve_exact(more);
        }
        vacancy
    }

    fn remove_slot(&mut self, slot: usize, cause: RemovalCause, removals: &mut Removals<K, V>) {
        let vacancy = self.vacate(slot, cause);
        self.close(vacancy, removals);
    }

    #[inline]
    fn vacate(&mut self, slot: usize, cause: RemovalCause) -> Vacancy {
        let cause = if self.lifetimes.is_valid(slot) { cause } else { RemovalCause::Expired };
        self.index.remove(self.entries[slot].hash, slot);
        self.weight -= self.entries.weight_of(slot);
        self.entries.unlink(slot);
        self.stats.count(cause);
        Vacancy { slot, cause }
    }

    /// Moves the last entry into a vacant slot.
    fn close(&mut self, Vacancy { slot, cause }: Vacancy, removals: &mut Removals<K, V>) {
        let last = self.len() - 1;
        if slot != last {
            self.index.change_slot(self.entries[last].hash, last, slot);
        }

        self.lifetimes.swap_remove(slot);
        let (key, value) = self.entries.swap_remove(slot);
        removals.push((key, value, cause));
    }

    fn shrink(&mut self) {
        if self.len() < self.entries.capacity() / 4 {
            self.index.resize();
            self.entries.shrink_to_fit();
            self.lifetimes.shrink_to_fit();
        }
        if self.len() == 0 {
            self.evictor.forget_keys();
        }
    }
}

/// Returns the half of a hash that has not selected the shard.
fn short(hash: u64) -> u32 {
    (hash >> 32) as u32
}
