//! The interface between a policy and the engine that owns the entries.

use alloc::sync::Arc;
use core::fmt;

use super::EvictionPolicy;
use super::list::Links;
use super::tuner::Tuner;

/// The options of a policy.
#[derive(Debug)]
pub(crate) struct Setup {
    /// The maximum total weight.
    pub(crate) capacity: u64,
    /// Whether every entry weighs 1.
    pub(crate) unit: bool,
    /// Seeds the random decisions.
    pub(crate) seed: u64,
    /// Chooses the window of `Adaptive` for all shards of a cache.
    pub(crate) tuner: Option<Arc<Tuner>>,
}

/// The smallest cache whose window is chosen by shadow caches. Smaller caches use a hill climber.
const MIN_TUNED: u64 = 16;

impl Setup {
    /// Makes the tuner of a cache that holds `capacity` in all its shards, if it needs one.
    pub(crate) fn tuner(
        policy: EvictionPolicy,
        capacity: u64,
        unit: bool,
        seed: u64,
    ) -> Option<Arc<Tuner>> {
        (policy == EvictionPolicy::Adaptive && unit && capacity >= MIN_TUNED)
            .then(|| Arc::new(Tuner::new(capacity, seed)))
    }
}

/// An eviction policy. It tracks an entry from `admit` or `recall` to `removed`.
pub(crate) trait Evict: fmt::Debug + Sized {
    /// Makes an empty policy.
    fn new(setup: &Setup) -> Self;
    /// Changes the maximum total weight.
    fn resize(&mut self, _capacity: u64) {}
    /// Reports the number of entries from time to time, if entries are weighted.
    fn entries(&mut self, _entries: u64) {}
    /// Records a hit.
    fn hit<L: Links>(&mut self, _links: &mut L, _slot: u32) {}
    /// Records a miss. An insertion of the key will probably follow.
    fn missed(&self, _hash: u32) {}
    /// Adds a new entry.
    fn admit<L: Links>(&mut self, links: &mut L, slot: u32);
    /// Chooses the entry to evict for a new one that weighs `incoming`.
    fn victim<L: Links>(&mut self, links: &mut L, incoming: u64) -> Option<u32>;
    /// Removes a victim, and remembers its key if the policy does so.
    #[inline]
    fn evicted<L: Links>(&mut self, links: &mut L, slot: u32) {
        self.removed(links, slot);
    }
    /// Removes an entry.
    fn removed<L: Links>(&mut self, links: &mut L, slot: u32);
    /// Updates totals after the weight of an entry changed. `Links::weight` returns the new weight.
    fn reweighed<L: Links>(&mut self, _links: &mut L, _slot: u32, _old: u64, _new: u64) {}
    /// Visits every entry, hottest first.
    fn visit<L: Links>(&self, links: &L, visit: &mut dyn FnMut(u32));
    /// Returns how hot an entry is: first for `recall`, then to compare it with other shards.
    fn heat<L: Links>(&self, links: &L, slot: u32) -> (u8, u8) {
        (links.mark(slot).heat, 0)
    }
    /// Returns the list that an entry is in, for `recall`.
    fn region<L: Links>(&self, links: &L, slot: u32) -> u8 {
        links.mark(slot).region.code()
    }
    /// Adds an entry with a known state. Must be called for the coldest entry first.
    fn recall<L: Links>(&mut self, links: &mut L, slot: u32, region: u8, heat: u8);
    /// Releases memory that `entries` entries do not need.
    fn shrink(&mut self, _entries: u64) {}
    /// Returns the bytes on the heap.
    fn bytes(&self) -> usize {
        0
    }
}
