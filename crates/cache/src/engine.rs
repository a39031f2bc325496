//! One shard of a cache, or a whole unshared one: entries, policy, expiry, and tags.
//!
//! No operation calls a loader, an observer, or a weigher, or drops a key or value: entries that leave
//! go into a [`Removed`], which the caller empties after it has released its lock. The only user code
//! that runs here is `Eq` of keys and `Clone` of values, before anything changes.

mod compact;
mod manage;
mod read;
mod removed;
mod slab;
mod tags;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use equivalent::Equivalent;
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use voussoir_core::Nanos;

pub(crate) use removed::{Removed, RemovedEntry};
use slab::{MAX_ENTRIES, Node, Slab};
use tags::Tags;

use crate::policy::list::{Links, Mark, NIL, Region};
use crate::policy::{AnyPolicy, OnHit, Setup, index_hash};
use crate::time::{Lifetime, Timers};
use crate::{EntryOptions, EvictionPolicy, Inserted, RemovalCause};

/// How many expired or invalidated entries an insertion removes at most.
const CHORES: usize = 16;

/// The fields that a hit uses come first, so that they share two cache lines.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Engine<K, V> {
    /// The slots of the entries, by the hash of their keys.
    index: HashTable<u32>,
    timers: Option<Box<Timers>>,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    /// Reads find only entries of this version.
    version: u8,
    on_hit: OnHit,
    /// Whether every entry weighs 1.
    unit: bool,
    /// How many slots may still hold entries of the previous version.
    outdated: u32,
    slab: Slab<K, V>,
    policy: AnyPolicy,
    capacity: u64,
    weight: u64,
    /// The slot of the last new entry.
    newest: u32,
    tags: Option<Box<Tags>>,
    /// How long each load took, in microseconds, if early refreshes need it.
    costs: Option<Vec<u32>>,
    /// How long entries stay after their time to live, to be served stale.
    grace: Duration,
    pub(crate) counts: Counts,
}

/// Counters of one shard, apart from hits and misses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) inserted: u64,
    pub(crate) replaced: u64,
    pub(crate) evicted: u64,
    pub(crate) expired: u64,
    pub(crate) removed: u64,
    pub(crate) invalidated: u64,
    pub(crate) rejected: u64,
}

/// The meta data of a new entry.
#[derive(Debug)]
pub(crate) struct EntryMeta<'a> {
    pub(crate) weight: u64,
    /// Zero rejects the entry.
    pub(crate) ttl: Option<Duration>,
    /// Zero is unlimited.
    pub(crate) idle: Duration,
    /// How long no caller reloads the entry.
    pub(crate) quiet: Duration,
    /// How long the load took.
    pub(crate) cost: Duration,
    pub(crate) options: Option<&'a EntryOptions>,
}

impl EntryMeta<'_> {
    /// An entry that weighs 1 and never expires.
    pub(crate) const PLAIN: Self = Self {
        weight: 1,
        ttl: None,
        idle: Duration::ZERO,
        quiet: Duration::ZERO,
        cost: Duration::ZERO,
        options: None,
    };

    /// Returns whether a cache of this capacity can never hold the entry.
    #[inline]
    fn is_rejected(&self, capacity: u64) -> bool {
        self.weight > capacity || self.ttl == Some(Duration::ZERO)
    }

    #[inline]
    fn is_pinned(&self) -> bool {
        self.options.is_some_and(|options| options.pinned)
    }
}

/// Reduces a hash to the 32 bits that the cache stores.
#[inline]
pub(crate) const fn fold(hash: u64) -> u32 {
    (hash ^ (hash >> 32)) as u32
}

impl<K, V> Engine<K, V> {
    pub(crate) fn new(policy: EvictionPolicy, setup: &Setup, grace: Duration, costs: bool) -> Self {
        Self {
            index: HashTable::new(),
            timers: None,
            hits: 0,
            misses: 0,
            version: 0,
            on_hit: OnHit::of(policy),
            unit: setup.unit,
            outdated: 0,
            slab: Slab::new(!setup.unit),
            policy: AnyPolicy::new(policy, setup),
            capacity: setup.capacity,
            weight: 0,
            newest: NIL,
            tags: None,
            costs: costs.then(Vec::new),
            grace,
            counts: Counts::default(),
        }
    }

    /// Returns the number of entries, including expired ones that were not reclaimed yet.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.slab.len() as usize
    }

    #[inline]
    pub(crate) const fn weight(&self) -> u64 {
        self.weight
    }

    pub(crate) const fn policy(&self) -> &AnyPolicy {
        &self.policy
    }

    /// Inserts an entry. Entries that it displaces go into `removed`. Returns the key and value if the
    /// entry was rejected.
    pub(crate) fn insert(
        &mut self,
        hash: u32,
        key: K,
        value: V,
        meta: &EntryMeta<'_>,
        now: Nanos,
        removed: &mut Removed<K, V>,
    ) -> Result<Outcome, (K, V)>
    where
        K: Eq,
    {
        let now = self.do_chores(now, removed);
        let slab = &self.slab;
        let vacant = match self.index.entry(
            index_hash(hash),
            |&slot| slab.node(slot).key == key,
            |&slot| index_hash(slab.mark(slot).hash),
        ) {
            Entry::Vacant(vacant) => vacant,
            Entry::Occupied(held) => {
                let slot = *held.get();
                return self.insert_over(slot, hash, (key, value), meta, now, removed);
            }
        };
        if meta.is_rejected(self.capacity) {
            self.counts.rejected += 1;
            return Err((key, value));
        }
        let node = Node { key, value, mark: Mark::new(hash, self.version) };
        let is_full = self.weight > self.capacity - meta.weight || self.slab.len() >= MAX_ENTRIES;
        let slot = if !is_full {
            let max = self.capacity.min(u64::from(MAX_ENTRIES));
            let slot = self.slab.insert(node, meta.weight, max);
            vacant.insert(slot);
            self.weight += meta.weight;
            slot
        } else if self.unit {
            // Reuse the victim's slot.
            let Some(slot) = self.policy.evict(&mut self.slab, 1) else {
                self.counts.rejected += 1;
                return Err((node.key, node.value));
            };
            self.counts.evicted += 1;
            vacant.insert(slot);
            self.forget(slot);
            let old = core::mem::replace(self.slab.node_mut(slot), node);
            removed.push(old.key, old.value, RemovalCause::Capacity);
            slot
        } else {
            if !self.make_room(meta.weight, removed) {
                self.counts.rejected += 1;
                return Err((node.key, node.value));
            }
            return self.insert(hash, node.key, node.value, meta, now, removed);
        };
        if meta.is_pinned() {
            self.slab.mark_mut(slot).region = Region::Pinned;
        } else {
            self.policy.admit(&mut self.slab, slot);
        }
        if self.needs_meta(meta) {
            self.set_meta(slot, meta, now);
        }
        self.newest = slot;
        self.counts.inserted += 1;
        if !self.unit && self.slab.len().is_power_of_two() {
            self.policy.entries(u64::from(self.slab.len()));
        }
        Ok(Outcome::New)
    }

    /// Inserts an entry whose key is in the cache already.
    #[inline(never)]
    fn insert_over(
        &mut self,
        slot: u32,
        hash: u32,
        (key, value): (K, V),
        meta: &EntryMeta<'_>,
        now: Nanos,
        removed: &mut Removed<K, V>,
    ) -> Result<Outcome, (K, V)>
    where
        K: Eq,
    {
        let is_over = self.is_over(slot, now);
        let is_rejected = meta.is_rejected(self.capacity);
        if !is_over && !is_rejected && self.can_reweigh(slot, meta.weight) {
            if self.make_room_beside(slot, meta.weight, removed) {
                return Ok(self.replace(slot, key, value, meta, now, removed));
            }
            self.remove_slot(slot, RemovalCause::Replaced, removed);
            self.counts.rejected += 1;
            return Err((key, value));
        }
        let was_pinned = self.slab.mark(slot).region == Region::Pinned;
        let cause =
            if is_over && !is_rejected { self.why_over(slot) } else { RemovalCause::Replaced };
        self.remove_slot(slot, cause, removed);
        self.insert(hash, key, value, meta, now, removed)?;
        if is_over {
            return Ok(Outcome::New);
        }
        if was_pinned {
            self.pin_slot(self.newest);
        }
        Ok(Outcome::Replaced)
    }

    /// Returns whether the total weight can hold the new weight without overflow. Otherwise the entry
    /// is removed and inserted again, which makes room first.
    #[inline]
    fn can_reweigh(&self, slot: u32, weight: u64) -> bool {
        (self.weight - self.slab.weight(slot)).checked_add(weight).is_some()
    }

    /// Evicts other entries until the entry in `slot` may have this weight. Returns false if the
    /// others are pinned.
    #[inline]
    fn make_room_beside(&mut self, slot: u32, weight: u64, removed: &mut Removed<K, V>) -> bool {
        let others = self.weight - self.slab.weight(slot);
        others <= self.capacity - weight || self.evict_beside(slot, weight, removed)
    }

    #[cold]
    fn evict_beside(&mut self, slot: u32, weight: u64, removed: &mut Removed<K, V>) -> bool {
        let is_pinned = self.slab.mark(slot).region == Region::Pinned;
        let state = (self.policy.region(&self.slab, slot), self.policy.heat(&self.slab, slot).0);
        if !is_pinned {
            self.pin_slot(slot);
        }
        let old = self.slab.weight(slot);
        while self.weight - old > self.capacity - weight && self.evict(0, removed) {}
        if !is_pinned {
            self.slab.mark_mut(slot).region = Region::First;
            self.policy.recall(&mut self.slab, slot, state.0, state.1);
        }
        self.weight - old <= self.capacity - weight
    }

    /// Replaces an entry in its slot. The old key and value both go into `removed`, for observers.
    fn replace(
        &mut self,
        slot: u32,
        key: K,
        value: V,
        meta: &EntryMeta<'_>,
        now: Nanos,
        removed: &mut Removed<K, V>,
    ) -> Outcome {
        let node = self.slab.node_mut(slot);
        let old_key = core::mem::replace(&mut node.key, key);
        let old_value = core::mem::replace(&mut node.value, value);
        let region = node.mark.region;
        let old = self.slab.reweigh(slot, meta.weight);
        self.weight = self.weight - old + meta.weight;
        if region != Region::Pinned {
            if old != meta.weight {
                self.policy.reweighed(&mut self.slab, slot, old, meta.weight);
            }
            if meta.is_pinned() {
                self.pin_slot(slot);
            } else {
                self.policy.hit(&mut self.slab, slot);
            }
        }
        if let Some(tags) = &mut self.tags {
            tags.clear(slot);
        }
        if self.timers.is_some() || self.needs_meta(meta) {
            self.set_meta(slot, meta, now);
        }
        self.counts.replaced += 1;
        self.counts.inserted += 1;
        removed.push(old_key, old_value, RemovalCause::Replaced);
        Outcome::Replaced
    }

    /// Returns whether anything about a new entry must be stored beside the slab.
    #[inline]
    fn needs_meta(&self, meta: &EntryMeta<'_>) -> bool {
        meta.ttl.is_some() || !meta.idle.is_zero() || meta.options.is_some() || self.costs.is_some()
    }

    fn set_meta(&mut self, slot: u32, meta: &EntryMeta<'_>, now: Nanos) {
        if meta.ttl.is_some() || !meta.idle.is_zero() {
            let gone = meta
                .ttl
                .map_or(Nanos::MAX, |ttl| now.saturating_add(ttl).saturating_add(self.grace));
            let quiet = now.saturating_add(meta.quiet);
            self.set_lifetime(slot, now, Lifetime { gone, idle: meta.idle, used: now, quiet });
        } else if let Some(timers) = &mut self.timers {
            timers.clear(slot);
        }
        if let Some(options) = meta.options {
            self.set_tags(slot, &options.tags);
        }
        self.set_cost(slot, u32::try_from(meta.cost.as_micros()).unwrap_or(u32::MAX));
    }

    fn set_lifetime(&mut self, slot: u32, now: Nanos, lifetime: Lifetime) {
        let slots = self.slab.slots();
        let timers = self.timers.get_or_insert_with(|| Box::new(Timers::new(now)));
        timers.set(slot, slots, now, lifetime);
    }

    fn set_tags(&mut self, slot: u32, names: &[Box<str>]) {
        if !names.is_empty() {
            self.tags.get_or_insert_with(|| Box::new(Tags::new())).set(slot, names);
        }
    }

    fn set_cost(&mut self, slot: u32, micros: u32) {
        let slots = self.slab.slots() as usize;
        if let Some(costs) = &mut self.costs {
            if costs.len() < slots {
                costs.resize(slots, 0);
            }
            costs[slot as usize] = micros;
        }
    }

    /// Removes an entry from the policy, so that it is not evicted.
    fn pin_slot(&mut self, slot: u32) {
        self.policy.removed(&mut self.slab, slot);
        self.slab.mark_mut(slot).region = Region::Pinned;
    }

    /// Evicts until an entry that weighs `incoming` fits, and returns whether it does.
    fn make_room(&mut self, incoming: u64, removed: &mut Removed<K, V>) -> bool {
        while self.weight > self.capacity - incoming || self.slab.len() >= MAX_ENTRIES {
            if !self.evict(incoming, removed) {
                return false;
            }
        }
        true
    }

    /// Evicts an entry for one that weighs `incoming`. Returns false if all entries are pinned.
    #[inline]
    fn evict(&mut self, incoming: u64, removed: &mut Removed<K, V>) -> bool {
        let Some(slot) = self.policy.evict(&mut self.slab, incoming) else { return false };
        self.counts.evicted += 1;
        self.take_out(slot, RemovalCause::Capacity, removed);
        true
    }

    /// Removes an entry.
    fn remove_slot(&mut self, slot: u32, cause: RemovalCause, removed: &mut Removed<K, V>) {
        if self.slab.mark(slot).region != Region::Pinned {
            self.policy.removed(&mut self.slab, slot);
        }
        match cause {
            RemovalCause::Capacity => self.counts.evicted += 1,
            RemovalCause::Expired => self.counts.expired += 1,
            RemovalCause::Replaced => self.counts.replaced += 1,
            RemovalCause::Removed => self.counts.removed += 1,
            RemovalCause::Invalidated => self.counts.invalidated += 1,
            RemovalCause::Rejected => self.counts.rejected += 1,
        }
        self.take_out(slot, cause, removed);
    }

    /// Removes an entry that the policy no longer tracks.
    #[inline]
    fn take_out(&mut self, slot: u32, cause: RemovalCause, removed: &mut Removed<K, V>) {
        self.weight -= self.slab.weight(slot);
        self.forget(slot);
        if let Some(node) = self.slab.remove(slot) {
            removed.push(node.key, node.value, cause);
        }
    }

    /// Removes an entry from the index, the timers, and the tags.
    #[inline]
    fn forget(&mut self, slot: u32) {
        let hash = index_hash(self.slab.mark(slot).hash);
        if let Ok(entry) = self.index.find_entry(hash, |&other| other == slot) {
            entry.remove();
        }
        if let Some(timers) = &mut self.timers {
            timers.clear(slot);
        }
        if let Some(tags) = &mut self.tags {
            tags.clear(slot);
        }
    }

    /// Removes the entry of `key` if it has not expired and `condition` holds. Returns whether it did.
    pub(crate) fn remove<Q>(
        &mut self,
        hash: u32,
        key: &Q,
        now: Nanos,
        condition: impl FnOnce(&K, &V) -> bool,
        removed: &mut Removed<K, V>,
    ) -> bool
    where
        Q: Equivalent<K> + ?Sized,
    {
        let now = self.forward(now);
        let Some(slot) = self.slot_of(hash, key) else { return false };
        if self.is_over(slot, now) {
            self.remove_slot(slot, self.why_over(slot), removed);
            return false;
        }
        let node = self.slab.node(slot);
        let is_wanted = condition(&node.key, &node.value);
        if is_wanted {
            self.remove_slot(slot, RemovalCause::Removed, removed);
        }
        is_wanted
    }
}

/// The result of a successful insertion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    New,
    /// The old value is among the removed entries.
    Replaced,
}

impl Outcome {
    pub(crate) fn with<V>(self, old: Option<V>) -> Inserted<V> {
        match (self, old) {
            (Self::Replaced, Some(old)) => Inserted::Replaced(old),
            _ => Inserted::New,
        }
    }
}
