//! Counts over a sliding time span, in sixteen slots, for many threads and without a lock.

use core::array;
use core::time::Duration;

use voussoir_core::Nanos;

use crate::sync::{AtomicU64, Ordering};

/// The number of slots in a span. A power of two, so that slot numbers may wrap.
pub(crate) const SLOTS: u32 = 16;

/// A slot number that is less far behind belongs to a late thread, not to a time before the numbers
/// wrapped.
const LATE: i32 = -65_536;

/// A time that is at most this far behind was read by a thread that was suspended. An earlier time
/// means that the clock was set back. If late threads were taken for that, the same time would
/// count twice.
pub(crate) const MAX_SUSPENSION: Duration = Duration::from_secs(60);

/// Converts times to slot numbers that never go back.
///
/// The timeline stores the slot that it has reached beside the slot of the clock. When the clock is
/// set back, the timeline goes on from where it was: no slot expires twice, and nobody waits for
/// more than a minute until the clock has caught up.
#[derive(Debug)]
pub(crate) struct Timeline {
    /// 2^64 slots per nanosecond, rounded up, to multiply instead of dividing. This shortens a slot
    /// by its square over 2^64, which is 196 ns for a slot of one minute.
    rate: u64,
    /// The shortest length of a slot, in nanoseconds.
    shortest: u64,
    /// The slot of the clock (upper half) and the slot of the timeline (lower half), modulo 2^32.
    at: AtomicU64,
    /// The end of the clock's slot, or 0 if it is unknown. Written after `at` and read before it.
    until: AtomicU64,
}

impl Timeline {
    /// Creates a timeline whose sixteen slots cover `span`, which is 16 ns or more.
    pub(crate) fn new(span: Duration) -> Self {
        let nanos = Nanos::from_duration(span).as_nanos();
        let slot = nanos.div_ceil(u64::from(SLOTS)).max(1);
        let rate = (u64::MAX / slot).saturating_add(1);
        let shortest = u64::MAX / rate;
        Self { rate, shortest, at: AtomicU64::new(0), until: AtomicU64::new(0) }
    }

    /// Returns the slot of `now`, or a later one that another thread has reached.
    #[inline]
    pub(crate) fn slot(&self, now: Nanos) -> u32 {
        let until = self.until.load(Ordering::Acquire);
        let at = self.at.load(Ordering::Acquire);
        if now.as_nanos() < until && until - now.as_nanos() <= self.shortest {
            return at as u32;
        }
        self.find(now, until, at)
    }

    #[inline(never)]
    fn find(&self, now: Nanos, until: u64, mut at: u64) -> u32 {
        let clock = self.slots_in(now.as_nanos());
        // After a leap of 2^30 slots, the difference of the slot numbers would look negative or
        // small.
        let leap = if until == 0 { 0 } else { now.as_nanos().saturating_sub(until) };
        let has_leapt = self.slots_in(leap) >= 1 << 30;
        loop {
            let (last, reached) = ((at >> 32) as u32, at as u32);
            let moved = (clock as u32).wrapping_sub(last).cast_signed();
            let steps = match moved {
                _ if has_leapt => SLOTS,
                0 => {
                    self.until.store(self.end(clock), Ordering::Release);
                    return reached;
                }
                // More steps would not clear more slots, and the numbers would wrap earlier.
                1.. => moved.cast_unsigned().min(SLOTS),
                // The thread was suspended, or the clock was set back a little.
                _ if u64::from(moved.unsigned_abs()) < self.max_late_slots() => return reached,
                _ => 0,
            };
            let next = reached.wrapping_add(steps);
            let to = u64::from(clock as u32) << 32 | u64::from(next);
            match self.at.compare_exchange(at, to, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => {
                    self.until.store(self.end(clock), Ordering::Release);
                    return next;
                }
                Err(other) => at = other,
            }
        }
    }

    /// Returns the number of whole slots in this many nanoseconds.
    fn slots_in(&self, nanos: u64) -> u64 {
        ((u128::from(nanos) * u128::from(self.rate)) >> 64) as u64
    }

    /// Returns the first nanosecond after a slot, or 0 beyond the end of time.
    fn end(&self, slot: u64) -> u64 {
        let end = ((u128::from(slot) + 1) << 64).div_ceil(u128::from(self.rate));
        u64::try_from(end).unwrap_or(0)
    }

    #[cold]
    fn max_late_slots(&self) -> u64 {
        let nanos = Nanos::from_duration(MAX_SUSPENSION).as_nanos();
        self.slots_in(nanos).max(u64::from(SLOTS))
    }

    /// Skips sixteen slots, so that all earlier counts expire, including those that are still on
    /// their way.
    pub(crate) fn skip_all(&self) {
        let skip = |at: u64| at & !u64::from(u32::MAX) | u64::from((at as u32).wrapping_add(SLOTS));
        let mut at = self.at.load(Ordering::Acquire);
        while let Err(other) =
            self.at.compare_exchange(at, skip(at), Ordering::AcqRel, Ordering::Acquire)
        {
            at = other;
        }
    }
}

/// A count for each of the last sixteen slots.
#[derive(Debug)]
pub(crate) struct Slots {
    /// The number of the slot (upper half) and its count (lower half).
    words: [AtomicU64; SLOTS as usize],
}

impl Slots {
    pub(crate) fn new() -> Self {
        Self { words: array::from_fn(|_| AtomicU64::new(0)) }
    }

    /// Adds to a slot and saturates at 2^32 − 1. Does nothing if the slot has expired.
    #[inline]
    pub(crate) fn add(&self, slot: u32, count: u32) {
        let word = self.word(slot);
        let mut current = word.load(Ordering::Relaxed);
        loop {
            let counted = match age(slot, current) {
                0 => current as u32,
                // A later slot uses the word. If it is empty, like a word that was never used, it
                // may be taken back.
                LATE..0 if current as u32 > 0 => return,
                // An older slot, or one from before the numbers wrapped.
                _ => 0,
            };
            let to = pack(slot, counted.saturating_add(count));
            match word.compare_exchange_weak(current, to, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return,
                Err(other) => current = other,
            }
        }
    }

    /// Sums up the sixteen slots that end with `last`.
    #[inline]
    pub(crate) fn sum(&self, last: u32) -> u64 {
        let words = self.words.iter().map(|word| word.load(Ordering::Acquire));
        let live = words.filter(|&word| (0..SLOTS.cast_signed()).contains(&age(last, word)));
        live.map(|word| u64::from(word as u32)).sum()
    }

    #[inline]
    fn word(&self, slot: u32) -> &AtomicU64 {
        &self.words[(slot % SLOTS) as usize]
    }
}

#[inline]
fn pack(slot: u32, count: u32) -> u64 {
    u64::from(slot) << 32 | u64::from(count)
}

/// Returns by how many slots `word` is older than `slot`.
#[inline]
fn age(slot: u32, word: u64) -> i32 {
    slot.wrapping_sub((word >> 32) as u32).cast_signed()
}

#[cfg(all(test, not(any(voussoir_loom, voussoir_shuttle))))]
mod tests {
    use super::*;

    #[test]
    fn slot_numbers_never_go_back() {
        let timeline = Timeline::new(Duration::from_secs(16));
        assert_eq!(timeline.slot(Nanos::from_millis(999)), 0);
        assert_eq!(timeline.slot(Nanos::from_secs(1)), 1);
        assert_eq!(timeline.slot(Nanos::from_millis(3)), 1, "a late thread uses the current slot");
        assert_eq!(timeline.slot(Nanos::from_secs(100)), 17, "all counts have expired");
        assert_eq!(
            timeline.slot(Nanos::from_secs(41)),
            17,
            "a very late thread uses the current slot"
        );
        assert_eq!(
            timeline.slot(Nanos::from_secs(101)),
            18,
            "late threads do not move the timeline"
        );
        assert_eq!(
            timeline.slot(Nanos::from_secs(20)),
            18,
            "the timeline does not follow a clock that is set back"
        );
        assert_eq!(timeline.slot(Nanos::from_secs(22)), 20);
    }

    /// Slot numbers wrap at 2^32.
    #[test]
    fn a_leap_of_the_clock_expires_all_slots() {
        let timeline = Timeline::new(Duration::from_millis(16));
        let mut now = Nanos::from_millis(5);
        let mut slot = timeline.slot(now);
        for slots in [1 << 31, (1 << 31) + 1, (1 << 32) - 1, 1 << 32, (1 << 32) + 3, 1 << 40] {
            now = now.saturating_add(Duration::from_millis(slots));
            let next = timeline.slot(now);
            assert_eq!(next, slot + SLOTS, "{slots} slots later");
            slot = next;
        }
    }

    /// Multiplication gives the same ends as division.
    #[test]
    fn slots_end_at_the_exact_nanosecond() {
        for nanos in [16, 17, 1_000, 48_611, 1_600_000_007, 10_000_000_000, u64::MAX / 3, u64::MAX]
        {
            let timeline = Timeline::new(Duration::from_nanos(nanos));
            for from in [0, 1, 999, nanos, 86_400_000_000_000, 31_536_000_000_000_000] {
                let slot = timeline.slots_in(from);
                let end = timeline.end(slot);
                if end == 0 {
                    continue;
                }
                assert_eq!((timeline.slots_in(end - 1), timeline.slots_in(end)), (slot, slot + 1));
                assert_eq!(timeline.slots_in(end - timeline.shortest), slot, "{nanos} from {from}");
            }
        }
    }

    #[test]
    fn a_slot_expires_after_sixteen_slots() {
        let slots = Slots::new();
        slots.add(5, 7);
        slots.add(6, 1);
        assert_eq!((slots.sum(6), slots.sum(20), slots.sum(21), slots.sum(22)), (8, 8, 1, 0));
    }

    #[test]
    fn slot_numbers_may_wrap() {
        let slots = Slots::new();
        slots.add(u32::MAX, 3);
        slots.add(0, 4);
        assert_eq!(slots.sum(1), 7);
        slots.add(0, u32::MAX);
        assert_eq!(slots.sum(15), u64::from(u32::MAX));
    }

    #[test]
    fn a_late_count_does_not_overwrite_a_newer_slot() {
        let slots = Slots::new();
        slots.add(16, 1);
        slots.add(0, 9);
        assert_eq!(slots.sum(16), 1);
    }
}
