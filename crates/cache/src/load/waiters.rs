//! The leader and the waiters of a load, independent of the types of key and value.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::mem;
use core::task::Waker;
use core::time::Duration;

use crate::sync::{Instant, Mutex};

/// Identifies a waiter. Later waiters have higher tickets.
pub(crate) type Ticket = u64;

/// A change of a key while it was loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyChange {
    /// Nothing: the loaded value can be stored.
    None,
    /// A value was inserted, which is newer than the loaded one.
    Replaced,
    /// The key was removed or invalidated: the loaded value may be outdated.
    Invalidated,
}

/// The callers that wait for a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    Task,
    /// A blocked thread. It never waits for a suspended future, which may need the thread.
    Thread,
}

/// The next step of a waiter.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Turn {
    Wait,
    /// Wakes itself, to check the leader again soon.
    CheckAgain,
    /// Loads the value, as the leader with this number.
    Lead(u32),
    /// Takes the outcome of the load.
    Done,
    /// Starts anew, because the load is outdated.
    LookAgain,
    /// Gives up, because it would wait for itself.
    Recursive,
}

/// A leader whose future was woken must be polled before waiters have checked it this often, with this
/// time between the checks. Checks count, and not the time alone, because a busy machine can stop all
/// threads for a while: that must not cause extra loads.
const STALL_CHECKS: u32 = 50;
const STALL_CHECK_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Waiters {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// None if the next waiter that is polled must load.
    leader: Option<Leader>,
    leaders: u32,
    waiting: BTreeMap<Ticket, Waiting>,
    next_ticket: Ticket,
    /// How many of the waiters are blocked threads.
    threads: usize,
    is_done: bool,
    change: KeyChange,
    /// Tags that were invalidated during the load, each with the first ticket issued afterwards.
    tags: Vec<(Box<str>, Ticket)>,
}

#[derive(Debug)]
struct Leader {
    number: u32,
    /// The thread on which the loader is running, or 0 while its future is suspended.
    thread: u64,
    /// If the future was woken and not polled: the time of the last check that counted, and their number.
    stall: Option<(Instant, u32)>,
}

#[derive(Debug)]
struct Waiting {
    waker: Option<Waker>,
    waiter: Waiter,
}

impl State {
    fn take_wakers(&mut self) -> Vec<Waker> {
        self.waiting.values_mut().filter_map(|waiting| waiting.waker.take()).collect()
    }

    /// Returns the wakers of waiters that check whether the leader is polled. Two, because the future
    /// of one may not be polled either.
    fn take_checkers(&mut self) -> Vec<Waker> {
        let mut wakers = self.waiting.values_mut().filter_map(|waiting| waiting.waker.take());
        let last = wakers.next_back();
        last.into_iter().chain(wakers.next()).collect()
    }

    /// Returns whether the future of the leader was woken and not polled yet.
    fn is_stalled(&self) -> bool {
        matches!(self.leader, Some(Leader { thread: 0, stall: Some(_), .. }))
    }

    fn leader(&mut self, number: u32) -> Option<&mut Leader> {
        self.leader.as_mut().filter(|leader| leader.number == number)
    }

    fn lead(&mut self, thread: u64) -> u32 {
        self.leaders += 1;
        self.leader = Some(Leader { number: self.leaders, thread, stall: None });
        self.leaders
    }

    fn leave(&mut self, ticket: Ticket) -> Option<Waker> {
        let waiting = self.waiting.remove(&ticket)?;
        self.threads -= usize::from(waiting.waiter == Waiter::Thread);
        waiting.waker
    }
}

impl Waiters {
    /// Creates the state of a load whose first leader, number 1, runs on `thread`.
    pub(crate) fn new(thread: u64) -> Self {
        let mut state = State {
            leader: None,
            leaders: 0,
            waiting: BTreeMap::new(),
            next_ticket: 0,
            threads: 0,
            is_done: false,
            change: KeyChange::None,
            tags: Vec::new(),
        };
        state.lead(thread);
        Self { state: Mutex::new(state) }
    }

    /// Adds a waiter.
    pub(crate) fn join(&self, waiter: Waiter) -> Ticket {
        let mut state = self.state.lock();
        let ticket = state.next_ticket;
        state.next_ticket += 1;
        state.threads += usize::from(waiter == Waiter::Thread);
        state.waiting.insert(ticket, Waiting { waker: None, waiter });
        ticket
    }

    /// Returns what a waiter does next, and stores its waker if it waits. Any other answer ends the
    /// wait. Afterwards `waker` holds the waker that must be dropped outside the lock.
    pub(crate) fn poll(&self, ticket: Ticket, thread: u64, waker: &mut Option<Waker>) -> Turn {
        let state = &mut *self.state.lock();
        let turn = state.turn(ticket, thread);
        match turn {
            Turn::Wait | Turn::CheckAgain => {
                if let Some(waiting) = state.waiting.get_mut(&ticket) {
                    mem::swap(&mut waiting.waker, waker);
                }
            }
            _ => *waker = state.leave(ticket),
        }
        turn
    }

    /// Removes a waiter. Returns its waker, which must be dropped outside the lock, and the wakers of
    /// those that check the leader in its place.
    pub(crate) fn leave(&self, ticket: Ticket) -> (Option<Waker>, Vec<Waker>) {
        let state = &mut *self.state.lock();
        let own = state.leave(ticket);
        (own, if state.is_stalled() { state.take_checkers() } else { Vec::new() })
    }

    /// Returns the number of waiters.
    pub(crate) fn count(&self) -> usize {
        self.state.lock().waiting.len()
    }

    /// Returns whether the load has neither a leader nor waiters.
    pub(crate) fn is_abandoned(&self) -> bool {
        let state = self.state.lock();
        state.leader.is_none() && state.waiting.is_empty()
    }

    /// Returns the thread on which the loader is running, or 0.
    pub(crate) fn leader_thread(&self) -> u64 {
        let state = self.state.lock();
        // Waiters that have not woken up yet no longer wait for the leader.
        state.leader.as_ref().filter(|_| !state.is_done).map_or(0, |leader| leader.thread)
    }

    /// Returns whether no waiter has taken over from this leader.
    pub(crate) fn is_led_by(&self, number: u32) -> bool {
        self.state.lock().leader(number).is_some()
    }

    /// Records that the future of a leader is being polled on `thread`.
    pub(crate) fn resume(&self, number: u32, thread: u64) {
        if let Some(leader) = self.state.lock().leader(number) {
            (leader.thread, leader.stall) = (thread, None);
        }
    }

    /// Records that the future of a leader waits to be polled again. Returns the wakers of blocked
    /// threads, one of which takes over.
    pub(crate) fn suspend(&self, number: u32) -> Vec<Waker> {
        let state = &mut *self.state.lock();
        let Some(leader) = state.leader(number) else { return Vec::new() };
        leader.thread = 0;
        if state.threads == 0 {
            return if state.is_stalled() { state.take_checkers() } else { Vec::new() };
        }
        let threads = state.waiting.values_mut().filter(|waiting| waiting.waiter == Waiter::Thread);
        threads.filter_map(|waiting| waiting.waker.take()).collect()
    }

    /// Records that the future of a leader was woken. Returns the wakers of waiters that check whether
    /// the future is polled.
    pub(crate) fn woken(&self, number: u32) -> Vec<Waker> {
        let state = &mut *self.state.lock();
        let leader = state.leader(number).filter(|leader| leader.stall.is_none());
        // A model has no time in which a leader could stall.
        let Some(leader) = leader.filter(|_| !cfg!(voussoir_shuttle)) else { return Vec::new() };
        leader.stall = Some((Instant::now(), 0));
        if state.is_stalled() { state.take_checkers() } else { Vec::new() }
    }

    /// Removes a leader that has not loaded the value. Returns the wakers of all waiters, of which the
    /// first that is polled takes over.
    pub(crate) fn abandon(&self, number: u32) -> Vec<Waker> {
        let state = &mut *self.state.lock();
        if state.leader(number).is_none() {
            return Vec::new();
        }
        state.leader = None;
        state.take_wakers()
    }

    /// Ends the load, and returns the wakers of all waiters.
    pub(crate) fn finish(&self) -> Vec<Waker> {
        let mut state = self.state.lock();
        state.is_done = true;
        state.take_wakers()
    }

    /// Records a change of the key. The first one counts.
    pub(crate) fn change(&self, change: KeyChange) {
        let mut state = self.state.lock();
        if state.change == KeyChange::None {
            state.change = change;
        }
    }

    /// Returns whether the key has changed since the load began.
    pub(crate) fn is_changed(&self) -> bool {
        self.state.lock().change != KeyChange::None
    }

    /// Records that a tag was invalidated.
    pub(crate) fn invalidate_tag(&self, tag: &str) {
        let mut state = self.state.lock();
        let next = state.next_ticket;
        // The first invalidation decides. The errors of loads that are done have no tags.
        if !state.is_done && state.tags.iter().all(|(known, _)| **known != *tag) {
            state.tags.push((tag.into(), next));
        }
    }

    /// Returns what happened to the key, and the first ticket whose waiter must not receive a value
    /// with these tags.
    pub(crate) fn verdict(&self, tags: &[Box<str>]) -> (KeyChange, Ticket) {
        let state = self.state.lock();
        match (state.change, state.tags.iter().find(|tag| tags.contains(&tag.0))) {
            (change, None) => (change, Ticket::MAX),
            (KeyChange::None, Some(&(_, ticket))) => (KeyChange::Invalidated, ticket),
            (change, Some(&(_, ticket))) => (change, ticket),
        }
    }
}

impl State {
    fn turn(&mut self, ticket: Ticket, thread: u64) -> Turn {
        if self.is_done {
            return Turn::Done;
        }
        let waiter = self.waiting.get(&ticket).map_or(Waiter::Task, |waiting| waiting.waiter);
        let turn = match &mut self.leader {
            None => Turn::Lead(0),
            Some(leader) if leader.thread == thread => Turn::Recursive,
            Some(leader) if leader.thread == 0 && waiter == Waiter::Thread => Turn::Lead(0),
            Some(Leader { thread: 0, stall: Some((last, checks)), .. }) => {
                if last.elapsed() > STALL_CHECK_INTERVAL {
                    (*last, *checks) = (Instant::now(), *checks + 1);
                }
                if *checks > STALL_CHECKS { Turn::Lead(0) } else { Turn::CheckAgain }
            }
            Some(_) => Turn::Wait,
        };
        match turn {
            Turn::Lead(_) if self.change != KeyChange::None => Turn::LookAgain,
            Turn::Lead(_) => Turn::Lead(self.lead(thread)),
            other => other,
        }
    }
}

#[cfg(all(test, not(voussoir_shuttle)))]
mod tests {
    use super::Waiters;

    /// A remembered error grew with each invalidation, for its whole `negative_ttl`.
    #[test]
    fn repeated_invalidations_need_no_more_memory() {
        let waiters = Waiters::new(1);
        let tags = || waiters.state.lock().tags.len();
        (0..100).for_each(|_| waiters.invalidate_tag("shop"));
        assert_eq!(tags(), 1);
        waiters.finish();
        waiters.invalidate_tag("another");
        assert_eq!(tags(), 1);
    }
}
