use alloc::boxed::Box;
use alloc::vec;

use voussoir_core::internal::Lock;

use super::counts::Counts;
use crate::sync::{AtomicU64, Ordering};

/// The outcomes of more calls than fit into one word. A success does not take the lock while all
/// calls in the window succeeded.
#[derive(Debug)]
pub(in super::super) struct Ring {
    /// The generation plus 1 if all calls in its full window were fast successes, else 0.
    healthy: AtomicU64,
    slots: Lock<Slots>,
}

#[derive(Debug)]
struct Slots {
    /// The generation whose outcomes are stored.
    generation: u32,
    size: u32,
    /// The slot for the next outcome.
    next: u32,
    counts: Counts,
    failed: Bits,
    slow: Bits,
}

#[derive(Debug)]
struct Bits(Box<[u64]>);

impl Ring {
    pub(in super::super) fn new(size: u32, with_slow: bool) -> Self {
        Self {
            healthy: AtomicU64::new(0),
            slots: Lock::new(Slots {
                generation: 0,
                size,
                next: 0,
                counts: Counts::default(),
                failed: Bits::new(size),
                slow: Bits::new(if with_slow { size } else { 0 }),
            }),
        }
    }

    /// Adds an outcome of `generation`. Returns `None` if the counts did not change, or if
    /// `is_current` says that the generation is over.
    #[inline]
    pub(in super::super) fn push(
        &self,
        generation: u32,
        failed: bool,
        slow: bool,
        is_current: impl FnOnce() -> bool,
    ) -> Option<Counts> {
        let healthy = self.healthy.load(Ordering::Acquire) == u64::from(generation) + 1;
        if healthy && !failed && !slow {
            return None;
        }
        let mut slots = self.slots.lock();
        // Ask under the lock: the next generation takes the lock before it counts.
        if !is_current() {
            return None;
        }
        if slots.generation != generation {
            slots.clear(generation);
        } else if !failed && !slow && slots.replaces_success() {
            return None;
        }
        slots.push(failed, slow);
        self.healthy.store(slots.healthy(), Ordering::Release);
        Some(slots.counts)
    }

    pub(in super::super) fn counts(&self, generation: u32) -> Counts {
        let slots = self.slots.lock();
        if slots.generation == generation { slots.counts } else { Counts::default() }
    }
}

impl Slots {
    fn clear(&mut self, generation: u32) {
        self.generation = generation;
        self.next = 0;
        self.counts = Counts::default();
        self.failed.0.fill(0);
        self.slow.0.fill(0);
    }

    /// Overwrites the oldest outcome with a fast success if it is one as well, and returns whether
    /// it was.
    fn replaces_success(&mut self) -> bool {
        let at = self.next;
        let same = self.counts.calls == self.size && !self.failed.get(at) && !self.slow.get(at);
        if same {
            self.next = self.after(at);
        }
        same
    }

    fn after(&self, at: u32) -> u32 {
        if at + 1 == self.size { 0 } else { at + 1 }
    }

    fn push(&mut self, failed: bool, slow: bool) {
        let at = self.next;
        self.next = self.after(at);
        let (old_failed, old_slow) = (self.failed.replace(at, failed), self.slow.replace(at, slow));
        let counts = &mut self.counts;
        counts.calls = self.size.min(counts.calls + 1);
        counts.failures = counts.failures + u32::from(failed) - u32::from(old_failed);
        counts.slow = counts.slow + u32::from(slow) - u32::from(old_slow);
    }

    fn healthy(&self) -> u64 {
        let healthy = self.counts == Counts { calls: self.size, failures: 0, slow: 0 };
        if healthy { u64::from(self.generation) + 1 } else { 0 }
    }
}

impl Bits {
    fn new(size: u32) -> Self {
        Self(vec![0; size.div_ceil(u64::BITS) as usize].into_boxed_slice())
    }

    fn get(&self, at: u32) -> bool {
        self.0.get((at / u64::BITS) as usize).is_some_and(|word| word >> (at % u64::BITS) & 1 == 1)
    }

    /// Sets a bit and returns its old value. Does nothing if slow calls do not count.
    fn replace(&mut self, at: u32, value: bool) -> bool {
        let Some(word) = self.0.get_mut((at / u64::BITS) as usize) else { return false };
        let bit = at % u64::BITS;
        let old = *word >> bit & 1 == 1;
        *word = *word & !(1 << bit) | u64::from(value) << bit;
        old
    }
}
