//! The permits of a bulkhead, and the calls that wait for them.
//!
//! A free permit is only reserved for a waiting call, which takes it when it is polled. If the permit were handed
//! over, a future that nobody polls would keep it, and could block the task that owns this future.

use std::collections::BTreeMap;
use std::mem;
use std::task::{Poll, Waker};
use std::time::Duration;

use voussoir_core::{Clock, Nanos};

use crate::error::BulkheadError;

/// How long a free permit is reserved for a call that was woken.
const RESERVED_FOR: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) struct State {
    pub(super) limit: u32,
    in_use: u32,
    /// The waiting calls by their positions.
    queue: BTreeMap<u64, Waiting>,
    next_position: u64,
    /// Only read while calls wait.
    clock: Clock,
}

#[derive(Debug, Default)]
struct Waiting {
    waker: Option<Waker>,
    /// When the call was woken to take a permit, if it has not been polled since.
    woken_at: Option<Nanos>,
}

impl State {
    pub(super) fn new(limit: u32, clock: Clock) -> Self {
        Self { limit, in_use: 0, queue: BTreeMap::new(), next_position: 0, clock }
    }

    pub(super) fn available(&self) -> u32 {
        self.limit.saturating_sub(self.in_use)
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn take_for_new_call(&mut self) -> bool {
        self.take(self.next_position)
    }

    pub(super) fn release(&mut self) {
        self.in_use -= 1;
    }

    /// Adds a call to the end of the queue, and returns its position.
    pub(super) fn join(&mut self, max_waiting: u32) -> Result<u64, BulkheadError> {
        if self.queue.len() >= max_waiting as usize {
            return Err(BulkheadError::Full);
        }
        let position = self.next_position;
        self.next_position += 1;
        self.queue.insert(position, Waiting::default());
        Ok(position)
    }

    /// Takes a permit for a waiting call, or stores its `waker`. Leaves an unused waker in `waker`.
    pub(super) fn poll(
        &mut self,
        position: u64,
        waker: &mut Option<Waker>,
    ) -> Poll<Result<(), BulkheadError>> {
        if self.limit == 0 {
            return Poll::Ready(Err(BulkheadError::Full));
        }
        let is_taken = self.take(position);
        if let Some(call) = self.queue.get_mut(&position) {
            call.woken_at = None;
            mem::swap(&mut call.waker, waker);
        }
        if !is_taken {
            return Poll::Pending;
        }
        // This drops only a clone of the waker of the running task.
        self.queue.remove(&position);
        Poll::Ready(Ok(()))
    }

    pub(super) fn leave(&mut self, position: u64) -> Option<Waker> {
        self.queue.remove(&position)?.waker
    }

    fn take(&mut self, position: u64) -> bool {
        let may_take = self.available() > 0 && (self.queue.is_empty() || self.is_next(position));
        self.in_use += u32::from(may_take);
        may_take
    }

    /// Returns whether the call was woken, or a permit is left after the earlier calls that still react.
    fn is_next(&self, position: u64) -> bool {
        if self.queue.get(&position).is_some_and(|call| call.woken_at.is_some()) {
            return true;
        }
        let (now, free) = (self.clock.now(), self.available() as usize);
        let earlier = self.queue.range(..position).filter(|(_, call)| !call.is_skipped(now));
        earlier.take(free).count() < free
    }

    /// Reserves the free permits for the first calls, and returns the wakers of the calls that can go on.
    pub(super) fn reserve_free_permits(&mut self) -> Vec<Waker> {
        if self.limit == 0 {
            return self.queue.values_mut().filter_map(|call| call.waker.take()).collect();
        }
        let (now, mut to_wake, mut wakers) =
            (self.clock.now(), u64::from(self.available()), Vec::new());
        for call in self.queue.values_mut() {
            if to_wake == 0 {
                break;
            }
            if call.is_skipped(now) {
                // The next calls may not be polled either, and waking one after the other would take long.
                to_wake += u64::from(call.was_woken_within(RESERVED_FOR * 10, now));
            } else {
                call.woken_at.get_or_insert(now);
                wakers.extend(call.waker.take());
                to_wake -= 1;
            }
        }
        wakers
    }

    /// Returns how soon a waiting call looks for a permit whose reservation has ended.
    ///
    /// Any call that looks wakes the right one. So the more calls wait, the less often each of them looks.
    pub(super) fn recheck_after(&self) -> Duration {
        let rounds = if self.available() > 0 { 1 } else { self.queue.len().clamp(1, 100) };
        RESERVED_FOR * rounds as u32
    }
}

impl Waiting {
    fn is_skipped(&self, now: Nanos) -> bool {
        self.woken_at.is_some() && !self.was_woken_within(RESERVED_FOR, now)
    }

    fn was_woken_within(&self, time: Duration, now: Nanos) -> bool {
        self.woken_at.is_some_and(|at| (at..at.saturating_add(time)).contains(&now))
    }
}
