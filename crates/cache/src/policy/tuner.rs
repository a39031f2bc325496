//! Finds the window that suits the current requests, on a sample of them.

use alloc::boxed::Box;
use core::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use voussoir_core::Random;

use super::shadow::Shadow;
use super::sketch::Sketch;

/// The windows that are tried, in percent of the capacity: from the paper's 1% to nearly LRU.
const WINDOWS: [u64; 6] = [1, 5, 15, 35, 65, 95];
/// The first window. Among fixed sizes, those near 15% lose least over our traces.
const FIRST: usize = 2;
/// The most entries of a shadow cache. In large caches it holds at least half as many, in small caches
/// up to half the capacity.
const MAX_ENTRIES: u64 = 512;
/// Requests per shadow entry between two choices. Twice as many lose less to noise and more to delay:
/// with 8, one of 17 seeds had a trace 3.6 points below the best other crate; with 4 none was more than
/// 2.5 below. The means are the same.
const REQUESTS_PER_ENTRY: u64 = 4;
/// The weight of earlier rounds' hits.
const DECAY: f64 = 0.7;
/// How far another window must lead, in multiples of the square root of the number of hits. A lead of
/// that size is about one standard deviation of the noise between two similar windows. Without it, a
/// lead of 7 in 1,154 hits moved the window from 1% to 65%.
const MIN_LEAD: f64 = 0.5;

/// Chooses the window of a cache with six small shadow caches that differ only in their window. They
/// see the same sample of the keys, and the one with the most hits decides. All shards share a tuner.
///
/// The method is miniature simulation (Waldspurger, Saemundsson, Ahmad and Park, "Cache modeling and
/// optimization using miniature simulations", ATC 2017). Unlike a hill climber, it compares all sizes
/// at once and need not pass through bad ones.
#[derive(Debug)]
pub(crate) struct Tuner {
    /// The window in percent of the capacity.
    percent: AtomicU32,
    /// The sampling rate minus 1. The rate is a power of two.
    mask: AtomicU64,
    /// Entries of the whole cache.
    capacity: AtomicU64,
    seed: u64,
    /// Allocated by the first sampled request, so that an empty cache is small.
    state: Mutex<Option<Box<State>>>,
}

#[derive(Debug)]
struct State {
    shadows: [Shadow; WINDOWS.len()],
    scores: [f64; WINDOWS.len()],
    hits: [u32; WINDOWS.len()],
    sketch: Sketch,
    requests: u64,
    round: u64,
    chosen: usize,
    random: Random,
}

impl State {
    fn new(entries: u64, seed: u64, percent: u32) -> Self {
        let shadow = |percent: u64| Shadow::new(entries, (entries * percent / 100).max(1));
        let nearest = (0..WINDOWS.len()).min_by_key(|&at| WINDOWS[at].abs_diff(percent.into()));
        Self {
            shadows: WINDOWS.map(shadow),
            scores: [0.0; WINDOWS.len()],
            hits: [0; WINDOWS.len()],
            sketch: Sketch::new(entries),
            requests: 0,
            round: entries * REQUESTS_PER_ENTRY,
            chosen: nearest.unwrap_or(FIRST),
            random: Random::seeded(seed),
        }
    }

    /// Ends a round. Returns the new window if another one leads significantly.
    fn choose(&mut self) -> Option<u64> {
        self.requests = 0;
        for (score, hits) in self.scores.iter_mut().zip(&mut self.hits) {
            *score = *score * DECAY + f64::from(core::mem::take(hits));
        }
        let scores = &self.scores;
        let best = (0..WINDOWS.len()).max_by(|&a, &b| scores[a].total_cmp(&scores[b]))?;
        if scores[best] - scores[self.chosen] <= MIN_LEAD * scores[best].sqrt() {
            return None;
        }
        self.chosen = best;
        Some(WINDOWS[best])
    }
}

impl Tuner {
    /// Makes a tuner for a cache of `capacity` entries in all its shards.
    pub(crate) fn new(capacity: u64, seed: u64) -> Self {
        Self {
            percent: AtomicU32::new(WINDOWS[FIRST] as u32),
            mask: AtomicU64::new(Self::rate(capacity) - 1),
            capacity: AtomicU64::new(capacity),
            seed,
            state: Mutex::new(None),
        }
    }

    /// Returns the sampling rate: one of how many keys is sampled.
    fn rate(capacity: u64) -> u64 {
        capacity.div_ceil(MAX_ENTRIES).clamp(2, 1 << 40).next_power_of_two()
    }

    /// Returns the size of a shadow cache.
    fn entries(&self) -> u64 {
        let capacity = self.capacity.load(Ordering::Relaxed);
        (capacity / Self::rate(capacity)).clamp(8, MAX_ENTRIES)
    }

    /// Changes the capacity and keeps the window. A new sampling rate restarts the comparison.
    pub(crate) fn resize(&self, capacity: u64) {
        let mut state = self.state.lock();
        let mask = Self::rate(capacity) - 1;
        self.capacity.store(capacity, Ordering::Relaxed);
        if self.mask.swap(mask, Ordering::Relaxed) != mask {
            *state = None;
        }
    }

    /// Returns the window in percent of the capacity.
    #[inline]
    pub(crate) fn percent(&self) -> u32 {
        self.percent.load(Ordering::Relaxed)
    }

    /// Returns the mask that [`is_sampled`](Self::is_sampled) expects. Each shard keeps a copy.
    pub(crate) fn mask(&self) -> u64 {
        self.mask.load(Ordering::Relaxed)
    }

    /// Returns whether a key is part of the sample.
    #[inline]
    pub(crate) const fn is_sampled(hash: u32, mask: u64) -> bool {
        // Mixes the hash again, so that the sample is independent of the shard and of the index.
        let spread = (hash as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (spread >> 32) & mask == 0
    }

    /// Records a request for a key of the sample.
    #[cold]
    pub(crate) fn sample(&self, hash: u32) {
        // Skips the sample if another thread is adding one.
        let Some(mut state) = self.state.try_lock() else { return };
        let state = state
            .get_or_insert_with(|| Box::new(State::new(self.entries(), self.seed, self.percent())));
        state.sketch.add(hash);
        let random = state.random.next_u64() as u32;
        for (shadow, hits) in state.shadows.iter_mut().zip(&mut state.hits) {
            *hits += u32::from(shadow.request(hash, &state.sketch, random));
        }
        state.requests += 1;
        if state.requests >= state.round
            && let Some(percent) = state.choose()
        {
            self.percent.store(percent as u32, Ordering::Relaxed);
        }
    }

    /// Returns the bytes on the heap.
    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().as_ref().map_or(0, |state| {
            size_of::<State>()
                + state.sketch.bytes()
                + state.shadows.iter().map(Shadow::bytes).sum::<usize>()
        })
    }
}

#[cfg(test)]
mod tests {
    use core::sync::atomic::Ordering;

    use super::{State, Tuner, WINDOWS};

    #[test]
    fn a_resized_tuner_samples_like_a_new_one() {
        for (from, to) in [(1000, 1_000_000), (1_000_000, 1000), (16, u64::MAX), (4096, 4097)] {
            let (old, new) = (Tuner::new(from, 1), Tuner::new(to, 1));
            // A hash of 0 is sampled at any rate.
            old.sample(0);
            old.percent.store(35, Ordering::Relaxed);
            old.resize(to);
            assert_eq!(old.mask.load(Ordering::Relaxed), new.mask.load(Ordering::Relaxed));
            assert_eq!((old.entries(), old.percent()), (new.entries(), 35));
            old.sample(0);
            new.sample(0);
            assert_eq!(old.bytes(), new.bytes());
        }
    }

    /// A lead of 7 hits once moved the window from 1% to 65%.
    #[test]
    fn noise_does_not_move_the_window() {
        let mut state = State::new(512, 1, 1);
        let mut round = |hits: u32| {
            state.hits = [1154; WINDOWS.len()];
            state.hits[4] = 1154 + hits;
            state.choose()
        };
        assert_eq!(round(7), None);
        assert_eq!(round(60), Some(65));
    }
}
