//! Operations on many entries, or on the shard itself.

use alloc::vec::Vec;

use equivalent::Equivalent;
use voussoir_core::Nanos;

use super::{CHORES, Engine, Removed};
use crate::RemovalCause;
use crate::policy::list::{Links, Region};

impl<K, V> Engine<K, V> {
    /// Removes a few expired and invalidated entries, and returns the time to continue with.
    #[inline]
    pub(super) fn do_chores(&mut self, now: Nanos, removed: &mut Removed<K, V>) -> Nanos {
        if self.timers.is_none() && self.outdated == 0 {
            return now;
        }
        let now = self.forward(now);
        self.reclaim(now, CHORES, removed);
        now
    }

    fn reclaim(&mut self, now: Nanos, budget: usize, removed: &mut Removed<K, V>) {
        let expired = self.timers.as_mut().map(|timers| timers.expire(now, budget));
        for slot in expired.into_iter().flatten() {
            self.remove_slot(slot, self.why_over(slot), removed);
        }
        for _ in 0..budget.min(self.outdated as usize) {
            self.outdated -= 1;
            let slot = self.outdated;
            if self.slab.get(slot).is_some_and(|node| node.mark.version != self.version) {
                self.remove_slot(slot, RemovalCause::Invalidated, removed);
            }
        }
    }

    /// Removes all expired and invalidated entries, and returns when the next one may expire.
    pub(crate) fn run_pending(&mut self, now: Nanos, removed: &mut Removed<K, V>) -> Option<Nanos> {
        let now = self.forward(now);
        self.reclaim(now, usize::MAX, removed);
        self.compact(now);
        self.timers.as_ref().and_then(|timers| timers.next())
    }

    /// Hides all entries. Later operations remove them.
    pub(crate) fn invalidate_all(&mut self, removed: &mut Removed<K, V>) {
        if self.outdated > 0 {
            // Entries have only one mark for their version.
            self.reclaim(Nanos::ZERO, usize::MAX, removed);
        }
        if self.slab.len() > 0 {
            self.version = self.version.wrapping_add(1);
            self.outdated = self.slab.slots();
        }
    }

    /// Removes the entries for which `condition` holds, and returns their number.
    pub(crate) fn remove_where(
        &mut self,
        now: Nanos,
        mut condition: impl FnMut(&K, &V) -> bool,
        removed: &mut Removed<K, V>,
    ) -> usize {
        let now = self.forward(now);
        let mut count = 0;
        for slot in 0..self.slab.slots() {
            let Some(node) = self.slab.get(slot) else { continue };
            if self.is_gone(slot, now) {
                self.remove_slot(slot, self.why_over(slot), removed);
            } else if condition(&node.key, &node.value) {
                self.remove_slot(slot, RemovalCause::Invalidated, removed);
                count += 1;
            }
        }
        self.outdated = 0;
        self.compact(now);
        count
    }

    /// Removes the entries with this tag, and returns their number.
    pub(crate) fn remove_tagged(&mut self, tag: &str, removed: &mut Removed<K, V>) -> usize {
        let mut count = 0;
        while let Some(slot) = self.tags.as_ref().and_then(|tags| tags.first(tag)) {
            count += usize::from(self.slab.mark(slot).version == self.version);
            self.remove_slot(slot, RemovalCause::Invalidated, removed);
        }
        count
    }

    /// Changes the capacity, and evicts what no longer fits.
    pub(crate) fn resize(&mut self, capacity: u64, now: Nanos, removed: &mut Removed<K, V>) {
        self.capacity = capacity;
        self.policy.resize(capacity);
        while self.weight > capacity && self.evict(0, removed) {}
        // The capacity also limits pinned entries.
        for slot in 0..self.slab.slots() {
            if self.weight <= capacity {
                break;
            }
            if self.slab.get(slot).is_some() {
                self.remove_slot(slot, RemovalCause::Capacity, removed);
            }
        }
        self.compact(now);
    }

    /// Pins or unpins an entry, and returns whether it exists.
    pub(crate) fn pin<Q>(&mut self, hash: u32, key: &Q, now: Nanos, pinned: bool) -> bool
    where
        Q: Equivalent<K> + ?Sized,
    {
        let now = self.forward(now);
        let Some(slot) = self.slot_of(hash, key).filter(|&slot| !self.is_over(slot, now)) else {
            return false;
        };
        let is_pinned = self.slab.mark(slot).region == Region::Pinned;
        if pinned && !is_pinned {
            self.pin_slot(slot);
        } else if !pinned && is_pinned {
            self.slab.mark_mut(slot).region = Region::First;
            self.policy.admit(&mut self.slab, slot);
        }
        true
    }

    /// Returns the slots of all current entries: pinned ones first, then the hottest.
    pub(crate) fn hottest(&self, now: Nanos) -> Vec<u32> {
        let now = self.forward(now);
        let mut slots = self.ordered();
        slots.retain(|&slot| !self.is_over(slot, now));
        slots
    }

    /// Returns all taken slots: pinned ones first, then the hottest.
    pub(super) fn ordered(&self) -> Vec<u32> {
        let is_pinned = |slot: &u32| self.slab.mark(*slot).region == Region::Pinned;
        let mut slots: Vec<u32> = self.slab.taken().filter(is_pinned).collect();
        self.policy.visit(&self.slab, &mut |slot| slots.push(slot));
        slots
    }

    /// Returns the slots of all current entries, in no particular order.
    pub(crate) fn current(&self, now: Nanos) -> impl Iterator<Item = u32> {
        let now = self.forward(now);
        self.slab.taken().filter(move |&slot| !self.is_over(slot, now))
    }

    /// Returns how hot an entry is, to compare it with entries of other shards.
    pub(crate) fn heat(&self, slot: u32) -> u8 {
        self.policy.heat(&self.slab, slot).1
    }

    /// Returns the bytes on the heap.
    pub(crate) fn bytes(&self) -> usize {
        self.index.allocation_size()
            + self.slab.bytes()
            + self.policy.bytes()
            + self.timers.as_ref().map_or(0, |timers| timers.bytes())
            + self.tags.as_ref().map_or(0, |tags| tags.bytes())
            + self.costs.as_ref().map_or(0, |costs| costs.capacity() * size_of::<u32>())
    }
}
