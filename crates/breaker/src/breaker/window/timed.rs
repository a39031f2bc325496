use core::time::Duration;

use voussoir_core::Nanos;

use super::counts::Counts;
use crate::slots::{SLOTS, Slots, Timeline};
use crate::sync::{AtomicU64, Ordering};

/// The outcomes of the last time span, in sixteen slots.
///
/// A new state skips sixteen slots of the timeline. Outcomes that are still on their way then
/// belong to a slot that is no longer summed up.
#[derive(Debug)]
pub(in super::super) struct TimeWindow {
    timeline: Timeline,
    calls: Slots,
    failures: Slots,
    slow: Slots,
    /// The slot of the last failed or slow call plus 1, or 0. After sixteen slots, a success cannot
    /// open the breaker, so the slots need not be summed up.
    last_bad: AtomicU64,
}

impl TimeWindow {
    pub(in super::super) fn new(time: Duration) -> Self {
        Self {
            timeline: Timeline::new(time),
            calls: Slots::new(),
            failures: Slots::new(),
            slow: Slots::new(),
            last_bad: AtomicU64::new(0),
        }
    }

    /// Adds a call that ended at `now`. Returns `None` if it cannot open the breaker, or if
    /// `is_current` says that its generation is over.
    pub(in super::super) fn push(
        &self,
        now: Nanos,
        call: Counts,
        is_current: impl FnOnce() -> bool,
    ) -> Option<Counts> {
        let slot = self.timeline.slot(now);
        // Ask after choosing the slot: if the generation ends later, the slot is no longer summed
        // up.
        if !is_current() {
            return None;
        }
        self.add(slot, call);
        self.has_recent_bad(slot).then(|| self.sum(slot))
    }

    pub(in super::super) fn counts(&self, now: Nanos) -> Counts {
        self.sum(self.timeline.slot(now))
    }

    pub(in super::super) fn clear(&self) {
        self.timeline.skip_all();
    }

    fn add(&self, slot: u32, counts: Counts) {
        self.calls.add(slot, counts.calls);
        if counts.failures > 0 || counts.slow > 0 {
            self.failures.add(slot, counts.failures);
            self.slow.add(slot, counts.slow);
            self.last_bad.store(u64::from(slot) + 1, Ordering::Release);
        }
    }

    fn has_recent_bad(&self, slot: u32) -> bool {
        let last_bad = self.last_bad.load(Ordering::Acquire);
        last_bad != 0 && slot.wrapping_sub((last_bad - 1) as u32) < SLOTS
    }

    /// Sums up the sixteen slots that end with `last`.
    fn sum(&self, last: u32) -> Counts {
        let sum = |slots: &Slots| u32::try_from(slots.sum(last)).unwrap_or(u32::MAX);
        let (failures, slow) = (sum(&self.failures), sum(&self.slow));
        // Read the calls last: each failure is counted there first.
        Counts { calls: sum(&self.calls), failures, slow }
    }
}
