//! The order of the attempts that wait for the rate limit, without locks and clocks.
//!
//! Only the attempts at the front use the limiter. The others wait here, so they keep their order across a pause, an
//! urgent call can overtake them, and a token wakes only one of them.
//!
//! Clients take turns by the cost of their attempts, as in self-clocked fair queueing (Golestani, 1994).
//!
//! A future can be held without being polled, as in `buffer_unordered`. So each waiter periodically tests the first
//! one by waking it. One that does not react in time leaves the line, and returns to its position when it is polled.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::task::Waker;
use std::time::Duration;

use voussoir_core::Nanos;

use super::{Request, RequestKind};

/// How long a waiter has to react when it is tested. Its thread may be waiting for the CPU.
pub(super) const GRACE: Duration = Duration::from_millis(100);

/// The front has the attempts that the limit allows in this time. With only one, a limiter in Redis could not allow
/// more than one attempt per round trip.
const FRONT: Duration = Duration::from_millis(20);

/// Each arrival and each departure visits the front.
const MAX_AT_FRONT: usize = 64;

#[derive(Default)]
pub(super) struct Line {
    waiters: BTreeMap<Position, Waiter>,
    arrivals: u64,
    /// The clients that have attempts in the line. Attempts without a key count as one client.
    backlogs: BTreeMap<Option<u64>, Backlog>,
    /// The highest turn that has been served.
    current_turn: u64,
}

#[derive(Default)]
struct Backlog {
    /// The cost of the client's attempts in the line. An attempt that leaves unserved is no longer charged.
    cost: u64,
    last_turn: u64,
}

/// The lowest position goes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    priority: u8,
    is_first_attempt: bool,
    turn: u64,
    arrival: u64,
}

pub(super) struct Waiter {
    cost: u32,
    /// A thread is never tested: it cannot be held, and it does not react while it blocks in the limiter.
    is_thread: bool,
    give_up_at: Nanos,
    /// `None` after the waker was used.
    waker: Option<Waker>,
    /// Whether it waits for the front.
    is_parked: bool,
    tested_at: Option<Nanos>,
}

impl Waiter {
    /// Returns the entry of a future that is being polled.
    pub(super) fn new(cost: u32, is_thread: bool, give_up_at: Nanos, waker: Waker) -> Self {
        Self { cost, is_thread, give_up_at, waker: Some(waker), is_parked: false, tested_at: None }
    }

    fn test(&mut self, now: Nanos) -> Option<Waker> {
        if self.is_thread || self.tested_at.is_some() {
            return None;
        }
        self.tested_at = Some(now);
        // A waiter that was woken for another reason is tested anyway.
        Some(self.waker.take().unwrap_or_else(|| Waker::noop().clone()))
    }

    fn is_unpolled(&self, now: Nanos) -> bool {
        self.tested_at.is_some_and(|tested_at| now >= tested_at.saturating_add(GRACE))
    }
}

impl Line {
    /// Returns the position of a new attempt, behind those of its client. It must [`leave`](Self::leave) in the end.
    pub(super) fn join(&mut self, request: &Request) -> Position {
        let backlog = self.backlogs.entry(request.client).or_default();
        backlog.cost += charge(request);
        backlog.last_turn = backlog.last_turn.max(self.current_turn.saturating_add(backlog.cost));
        self.arrivals += 1;

        Position {
            priority: request.priority,
            is_first_attempt: request.kind != RequestKind::Retry,
            turn: backlog.last_turn,
            arrival: self.arrivals,
        }
    }

    /// Notes that an attempt has got its tokens.
    pub(super) fn serve(&mut self, position: Position) {
        self.current_turn = self.current_turn.max(position.turn);
    }

    /// Notes that a future is being polled. Returns the entry that `waiter` replaces.
    pub(super) fn insert(&mut self, position: Position, mut waiter: Waiter) -> Option<Waiter> {
        waiter.is_parked = self.waiters.get(&position).is_some_and(|old| old.is_parked);
        self.waiters.insert(position, waiter)
    }

    pub(super) fn leave(&mut self, position: Position, request: &Request) -> Option<Waiter> {
        if let Entry::Occupied(mut backlog) = self.backlogs.entry(request.client) {
            backlog.get_mut().cost -= charge(request);
            if backlog.get().cost == 0 {
                backlog.remove();
            }
        }

        self.waiters.remove(&position)
    }

    /// Returns whether a waiter is at the front. If not, [`wake_front`](Self::wake_front) will wake it.
    ///
    /// `interval` is the time per token. Without it, the front has only the first waiter.
    pub(super) fn reach_front(&mut self, position: Position, interval: Option<Duration>) -> bool {
        if self.waiters.get(&position).is_some_and(|waiter| waiter.is_parked) {
            return false;
        }

        let is_at_front = self.front(interval).any(|(at_front, _)| *at_front == position);
        if let Some(waiter) = self.waiters.get_mut(&position) {
            waiter.is_parked = !is_at_front;
        }
        is_at_front
    }

    /// Returns the wakers of the waiters that have reached the front.
    pub(super) fn wake_front(&mut self, interval: Option<Duration>) -> Vec<Waker> {
        let mut wakers = Vec::new();
        for (_, waiter) in self.front(interval).filter(|(_, waiter)| waiter.is_parked) {
            waiter.is_parked = false;
            wakers.extend(waiter.waker.take());
        }
        wakers
    }

    /// Returns the wakers of the waiters that cannot wait until `time`.
    pub(super) fn wake_all_that_end_before(&mut self, time: Nanos) -> Vec<Waker> {
        let too_late = self.waiters.values_mut().filter(|waiter| waiter.give_up_at < time);
        too_late.filter_map(|waiter| waiter.waker.take()).collect()
    }

    /// Tests the first waiter ahead of `position`, and returns its waker.
    pub(super) fn test_first(&mut self, position: Position, now: Nanos) -> Option<Waker> {
        let (_, first) = self.waiters.range_mut(..position).next()?;
        first.test(now)
    }

    /// If the first waiter has failed its test, removes all ahead of `position` that have. Futures are held in groups,
    /// so it then tests all the others, and returns their wakers.
    pub(super) fn remove_unpolled(&mut self, position: Position, now: Nanos) -> Vec<Waker> {
        let first = self.waiters.range(..position).next();
        if !first.is_some_and(|(_, first)| first.is_unpolled(now)) {
            return Vec::new();
        }

        // The test has taken their wakers, so none is dropped here.
        self.waiters.retain(|other, waiter| *other >= position || !waiter.is_unpolled(now));
        self.waiters.range_mut(..position).filter_map(|(_, waiter)| waiter.test(now)).collect()
    }

    fn front(
        &mut self,
        interval: Option<Duration>,
    ) -> impl Iterator<Item = (&Position, &mut Waiter)> {
        let mut time_ahead = Duration::ZERO;
        self.waiters.iter_mut().take(MAX_AT_FRONT).take_while(move |(_, waiter)| {
            let is_at_front = time_ahead < FRONT;
            let time = interval.map_or(FRONT, |interval| interval.saturating_mul(waiter.cost));
            time_ahead = time_ahead.saturating_add(time);
            is_at_front
        })
    }
}

/// Even an attempt that costs nothing takes a turn, so a backlog is empty if and only if its cost is 0.
fn charge(request: &Request) -> u64 {
    request.cost.max(1).into()
}
