use alloc::collections::BTreeMap;
use alloc::vec::{self, Vec};
use core::mem;
use core::task::Waker;
use core::time::Duration;

use voussoir_core::Nanos;

/// The calls that wait for permits, in the order in which they are served.
///
/// Free permits are not assigned to waiting calls. The first calls are woken and take the permits
/// when they are polled, so that a future that is not polled cannot hold a permit.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: BTreeMap<Position, Waiting>,
    arrivals: u64,
    /// To be woken after the lock is released.
    woken: Vec<Waker>,
}

/// The position in the queue. Smaller positions are served first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position(u64);

#[derive(Debug)]
struct Waiting {
    waker: Option<Waker>,
    /// When the call was woken to take free permits, if it has not been polled since.
    woken_at: Option<Nanos>,
}

/// How long free permits are reserved for a call that was woken.
pub(super) const RESERVED_FOR: Duration = Duration::from_millis(10);

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the position of the next call.
    pub(super) fn next_position(&mut self, newest_first: bool) -> Position {
        self.arrivals += 1;
        Position(if newest_first { !self.arrivals } else { self.arrivals })
    }

    pub(super) fn insert(&mut self, position: Position) {
        self.waiting.insert(position, Waiting { waker: None, woken_at: None });
    }

    /// Removes a call and returns its waker, to be dropped after the lock is released.
    pub(super) fn remove(&mut self, position: Position) -> Option<Waker> {
        self.waiting.remove(&position)?.waker
    }

    /// Stores the waker of a call that was polled. Returns the old one, to be dropped after the
    /// lock is released.
    pub(super) fn register(&mut self, position: Position, waker: Waker) -> Option<Waker> {
        let call = self.waiting.get_mut(&position)?;
        call.woken_at = None;
        call.waker.replace(waker)
    }

    /// Returns whether the call at `position` may take one of the free permits.
    ///
    /// A call that was woken may. Otherwise, the calls before it come first, except calls that were
    /// woken and did not react in time.
    pub(super) fn has_permit_for(&self, position: Position, free: u32, now: Nanos) -> bool {
        if self.waiting.get(&position).is_some_and(|call| call.woken_at.is_some()) {
            return true;
        }
        let before = self.waiting.range(..position).filter(|(_, call)| !call.is_skipped(now));
        before.take(free as usize).count() < free as usize
    }

    /// Wakes the first calls that can take free permits.
    ///
    /// For each call that just did not react, wakes another one: the next ones may not be polled
    /// either, and waking one after the other would take long.
    pub(super) fn wake_next(&mut self, mut free: u32, now: Nanos) {
        let mut skipped = 0;
        for call in self.waiting.values_mut() {
            if free == 0 {
                break;
            }
            if call.is_skipped(now) {
                skipped += u32::from(call.was_woken_within(RESERVED_FOR * 10, now));
                continue;
            }
            if call.woken_at.is_none() {
                call.woken_at = Some(now);
                self.woken.extend(call.waker.take());
            }
            if skipped > 0 {
                skipped -= 1;
            } else {
                free -= 1;
            }
        }
    }

    /// Returns whether free permits are reserved for a call that was woken.
    pub(super) fn is_reserved(&self, free: u32, now: Nanos) -> bool {
        let next = self.waiting.values().find(|call| !call.is_skipped(now));
        free > 0 && next.is_some_and(|call| call.woken_at.is_some())
    }

    pub(super) fn wake_all(&mut self) {
        self.woken.extend(self.waiting.values_mut().filter_map(|call| call.waker.take()));
    }

    pub(super) fn take_woken(&mut self) -> vec::IntoIter<Waker> {
        mem::take(&mut self.woken).into_iter()
    }
}

impl Waiting {
    fn is_skipped(&self, now: Nanos) -> bool {
        self.woken_at.is_some() && !self.was_woken_within(RESERVED_FOR, now)
    }

    /// Returns whether the call was woken at most this long ago and has not been polled since.
    fn was_woken_within(&self, time: Duration, now: Nanos) -> bool {
        self.woken_at.is_some_and(|at| now >= at && now.saturating_duration_since(at) < time)
    }
}
