use alloc::sync::Arc;

use voussoir_core::Random;

use super::climber::Climber;
use super::evict::{Evict, Setup};
use super::hash::newer_wins;
use super::list::{Links, Region};
use super::regions::Regions;
use super::sketch::Sketch;
use super::tuner::Tuner;

/// Evicts by recency and frequency, in a mixture that follows the requests.
///
/// W-TinyLFU (Einziger, Friedman and Manes, 2017): new entries enter a window. The oldest entry of the
/// window replaces the oldest entry of the main space only if a count-min sketch says that it was
/// requested more often. A large window favors recency, a small one frequency. A [`Tuner`] chooses its
/// size. A hill climber does so in caches of fewer than 16 entries, and in weighted ones, where shadow
/// caches would need to know the weights.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Adaptive {
    /// Request counts of keys that are not in the cache. An entry takes its count along in its mark
    /// and returns it when it leaves, so a hit does not touch the sketch. Allocated when the cache is
    /// half full: until then nothing is evicted.
    sketch: Option<Sketch>,
    /// Selects the requests from which the guide learns. Zero selects all.
    mask: u64,
    guide: Guide,
    resident: u64,
    unit: bool,
    random: Random,
    regions: Regions,
}

#[derive(Debug)]
enum Guide {
    Climb(Climber),
    Follow {
        tuner: Arc<Tuner>,
        percent: u32,
        /// The last sampled key.
        last: u32,
    },
}

impl Adaptive {
    fn window_of(capacity: u64, percent: u32) -> u64 {
        (u128::from(capacity) * u128::from(percent) / 100) as u64
    }

    /// Counts a new entry, and allocates or enlarges the sketch if it is too small.
    #[inline]
    fn grow(&mut self) {
        self.resident += 1;
        if self.sketch.as_ref().is_none_or(|sketch| sketch.is_small_for(self.resident)) {
            self.grow_sketch();
        }
    }

    /// Allocates or enlarges the sketch. Its size follows the number of entries and not the capacity,
    /// which may be in bytes or unlimited.
    #[inline(never)]
    fn grow_sketch(&mut self) {
        let is_early = self.unit && self.resident < self.regions.capacity() / 2;
        if self.sketch.is_some() || !is_early {
            let most = if self.unit { self.regions.capacity() } else { u64::MAX };
            let entries = most.min(self.resident * 2 + 1);
            self.sketch = Some(Sketch::new(entries).aged(self.age()));
        }
    }

    #[inline]
    fn age(&self) -> u8 {
        self.sketch.as_ref().map_or(0, Sketch::age)
    }

    /// Records a hit of an entry whose mark is [touched](super::list::Mark::touch) already.
    #[expect(clippy::inline_always, reason = "part of every hit")]
    #[inline(always)]
    pub(super) fn count_hit(&mut self, hash: u32) {
        if let Some(sketch) = &mut self.sketch {
            sketch.note();
        }
        self.learn(hash, true);
    }

    /// Shows a request to the guide, and adopts the window that it chooses.
    #[inline]
    fn learn(&mut self, hash: u32, hit: bool) {
        if Tuner::is_sampled(hash, self.mask) {
            self.learn_sample(hash, hit);
        }
    }

    #[inline(never)]
    fn learn_sample(&mut self, hash: u32, hit: bool) {
        let capacity = self.regions.capacity();
        match &mut self.guide {
            Guide::Follow { tuner, percent, last } => {
                // Skips repeated requests for a hot key: they hit in nearly all shadow caches, so they
                // do not help to compare windows.
                if core::mem::replace(last, hash) == hash {
                    return;
                }
                tuner.sample(hash);
                let chosen = tuner.percent();
                if chosen != *percent {
                    *percent = chosen;
                    self.regions.retarget(capacity, Self::window_of(capacity, chosen));
                }
            }
            Guide::Climb(climber) => {
                if climber.note(hit) {
                    self.regions.retarget(capacity, climber.window(capacity));
                }
            }
        }
    }
}

impl Evict for Adaptive {
    fn new(setup: &Setup) -> Self {
        let (mask, guide, window) = if let Some(tuner) = &setup.tuner {
            let percent = tuner.percent();
            let guide = Guide::Follow { tuner: Arc::clone(tuner), percent, last: 0 };
            (tuner.mask(), guide, Self::window_of(setup.capacity, percent))
        } else {
            let entries = if setup.unit { setup.capacity } else { 0 };
            let climber = Climber::new(entries.max(512) * 10);
            let window = climber.window(setup.capacity);
            (0, Guide::Climb(climber), window)
        };
        Self {
            regions: Regions::new(setup.capacity, window),
            sketch: None,
            mask,
            guide,
            resident: 0,
            unit: setup.unit,
            random: Random::seeded(setup.seed),
        }
    }

    fn resize(&mut self, capacity: u64) {
        let old = self.regions.capacity().max(1);
        let window = u128::from(self.regions.window()) * u128::from(capacity) / u128::from(old);
        self.regions.retarget(capacity, window as u64);
        if let Guide::Follow { tuner, .. } = &self.guide {
            self.mask = tuner.mask();
        }
    }

    #[inline]
    fn hit<L: Links>(&mut self, links: &mut L, slot: u32) {
        let mark = links.mark_mut(slot);
        mark.touch();
        self.count_hit(mark.hash);
    }

    #[inline]
    fn admit<L: Links>(&mut self, links: &mut L, slot: u32) {
        self.grow();
        let hash = links.mark(slot).hash;
        let count = self.sketch.as_mut().map_or(1, |sketch| sketch.add(hash));
        let age = self.age();
        links.mark_mut(slot).set_count(count, age);
        self.regions.set_age(age);
        self.learn(hash, false);
        self.regions.admit(links, slot);
    }

    #[inline]
    fn victim<L: Links>(&mut self, links: &mut L, incoming: u64) -> Option<u32> {
        let (age, random) = (self.age(), &mut self.random);
        self.regions.victim(links, incoming, |newer, older| {
            newer_wins(newer.count(age), older.count(age), || random.next_u64() as u32)
        })
    }

    #[inline]
    fn removed<L: Links>(&mut self, links: &mut L, slot: u32) {
        self.resident = self.resident.saturating_sub(1);
        let mark = links.mark(slot);
        if mark.is_unsaved()
            && let Some(sketch) = &mut self.sketch
        {
            sketch.raise(mark.hash, mark.count(sketch.age()));
        }
        self.regions.removed(links, slot);
    }

    fn reweighed<L: Links>(&mut self, links: &mut L, slot: u32, old: u64, new: u64) {
        self.regions.reweighed(links.mark(slot).region, old, new);
    }

    fn visit<L: Links>(&self, links: &L, visit: &mut dyn FnMut(u32)) {
        self.regions.visit(links, visit);
    }

    fn heat<L: Links>(&self, links: &L, slot: u32) -> (u8, u8) {
        let (mark, age) = (links.mark(slot), self.age());
        (mark.aged(age), mark.count(age))
    }

    fn recall<L: Links>(&mut self, links: &mut L, slot: u32, region: u8, heat: u8) {
        self.grow();
        self.regions.put(links, slot, Region::from_code(region));
        let age = self.age();
        links.mark_mut(slot).recall(heat, age);
    }

    #[inline]
    fn missed(&self, hash: u32) {
        if let Some(sketch) = &self.sketch {
            sketch.prefetch(hash);
        }
    }

    fn shrink(&mut self, entries: u64) {
        let wanted = (entries * 2 + 1).max(512);
        if self.sketch.as_ref().is_some_and(|sketch| sketch.entries() / 4 > wanted) {
            self.sketch = Some(Sketch::new(wanted).aged(self.age()));
        }
    }

    fn bytes(&self) -> usize {
        self.sketch.as_ref().map_or(0, Sketch::bytes)
    }
}
