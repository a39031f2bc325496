//! Request collapsing: which of the requests for one missing response call the service, and which
//! wait.
//!
//! No response passes through here. A waiter is only told when to look into the store again, so the
//! rules of the store alone decide what is shared.

use std::collections::{BTreeMap, HashMap};
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use voussoir::breaker::Backoff;

use super::store::Key;

/// While the fetches for a response hang, further fetches start at intervals that double up to this
/// limit, so that the cache soon notices a recovery.
const LONGEST_GAP: Duration = Duration::from_secs(4);

/// The current `Flight` of each cache key that has one.
#[derive(Default)]
pub(super) struct Flights {
    by_key: Mutex<HashMap<Key, Flight>>,
    members: AtomicU64,
}

/// The concurrent requests for one missing response. Some fetch it, and the others wait.
struct Flight {
    /// The running fetches that requests can wait for, with the time at which each began.
    fetches: BTreeMap<Rank, Instant>,
    /// The waiting requests. The last one, whose client probably has the most time left, is the
    /// next to fetch. If the oldest went first after an outage, it could time out before the
    /// service answers, and so could each of its successors.
    waiters: BTreeMap<Rank, Arc<Notify>>,
    /// When the flight began to wait for the service. Each completed fetch resets this time.
    since: Instant,
    /// The number of fetches started so far, which sets the backoff before the next one. Each
    /// completed fetch restarts the count.
    attempts: u32,
    /// The number of waiters that may fetch immediately, because another fetch has failed.
    spare_turns: usize,
    is_outage: bool,
}

/// Orders requests by their arrival.
type Rank = u64;

/// The facts about a request that decide whether it waits for another request's fetch, or calls the
/// service itself.
#[derive(Clone, Copy)]
pub(super) struct Terms {
    pub(super) soft_timeout: Duration,
    /// The response to a fetch that began at this time or earlier is too old for the request.
    pub(super) too_old: Option<Instant>,
    /// Whether the response to this request can be stored for the others.
    pub(super) can_lead: bool,
}

pub(super) enum NextStep {
    /// The request calls the service now.
    Fetch,
    /// The wait is over, because the service has answered another request. This request should look
    /// in the store again.
    Completed,
    Wait {
        /// When the request may call the service itself, or `None` if it is not next in line.
        until: Option<Instant>,
    },
}

/// A request's place in a flight (the group of requests for the same missing response). A member
/// starts as a waiter, and may later get its turn to call the service.
pub(super) struct Member {
    flights: Arc<Flights>,
    key: Key,
    rank: Rank,
    wake: Arc<Notify>,
    /// When the flight began to wait for the service, which can be before this request joined.
    pub(super) since: Instant,
}

impl Flights {
    pub(super) fn join(self: &Arc<Self>, key: Key, now: Instant) -> Member {
        let rank = self.members.fetch_add(1, Relaxed);
        let wake = Arc::new(Notify::new());

        let mut flights = self.by_key.lock();
        let flight = flights.entry(key.clone()).or_insert_with(|| Flight::new(now));
        flight.waiters.insert(rank, Arc::clone(&wake));

        Member { flights: Arc::clone(self), key, rank, wake, since: flight.since }
    }

    /// Wakes all waiters for `key` so that they look in the store again, because the service has
    /// answered the fetch that began at `sent`.
    pub(super) fn complete(&self, key: &Key, sent: Instant) {
        self.change(key, |flight| flight.complete(sent));
    }

    /// Changes a flight, if it exists, and removes it when its last member has left.
    fn change<T>(&self, key: &Key, change: impl FnOnce(&mut Flight) -> T) -> Option<T> {
        let mut flights = self.by_key.lock();
        let flight = flights.get_mut(key)?;
        let result = change(flight);

        if flight.fetches.is_empty() && flight.waiters.is_empty() {
            flights.remove(key);
        }

        Some(result)
    }
}

impl Member {
    pub(super) fn turn(&self, now: Instant, terms: Terms) -> NextStep {
        self.flights
            .change(&self.key, |flight| flight.turn(self.rank, now, terms))
            .unwrap_or(NextStep::Completed)
    }

    /// Returns whether a fetch in this flight has failed in a way that allows stale responses, and
    /// none has completed since.
    pub(super) fn is_outage(&self) -> bool {
        self.flights.change(&self.key, |flight| flight.is_outage).unwrap_or(false)
    }

    /// Waits until the flight has changed, so that the request should call `turn` again.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Returns whether this request is fetching the response, and others are waiting for it.
    pub(super) fn is_awaited(&self) -> bool {
        self.as_leader(|flight| !flight.waiters.is_empty()).unwrap_or(false)
    }

    /// Ends this request's fetch and wakes the waiters, because the service has responded. The
    /// response may or may not have been stored.
    pub(super) fn complete(&self, sent: Instant) {
        self.as_leader(|flight| flight.complete(sent));
    }

    /// Ends this request's fetch as failed. With `is_outage`, the waiters may use a stale response.
    pub(super) fn fail(&self, is_outage: bool) {
        self.as_leader(|flight| flight.fail(self.rank, is_outage));
    }

    fn as_leader<T>(&self, change: impl FnOnce(&mut Flight) -> T) -> Option<T> {
        let if_leader =
            |flight: &mut Flight| flight.fetches.contains_key(&self.rank).then(|| change(flight));
        self.flights.change(&self.key, if_leader).flatten()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.flights.change(&self.key, |flight| {
            flight.waiters.remove(&self.rank);
            flight.fetches.remove(&self.rank);
            flight.wake_next();
        });
    }
}

impl Flight {
    fn new(since: Instant) -> Self {
        Self {
            fetches: BTreeMap::new(),
            waiters: BTreeMap::new(),
            since,
            attempts: 0,
            spare_turns: 0,
            is_outage: false,
        }
    }

    fn turn(&mut self, rank: Rank, now: Instant, terms: Terms) -> NextStep {
        if !self.waiters.contains_key(&rank) {
            return NextStep::Completed;
        }

        let is_next = self.waiters.last_key_value().is_some_and(|(next, _)| *next == rank);
        let until = is_next.then(|| self.next_fetch(now, terms));
        if until.is_none_or(|until| now < until) {
            return NextStep::Wait { until };
        }

        self.waiters.remove(&rank);
        if terms.can_lead {
            self.fetches.insert(rank, now);
            self.attempts = self.attempts.saturating_add(1);
            self.spare_turns = self.spare_turns.saturating_sub(1);
        }

        self.wake_next();
        NextStep::Fetch
    }

    /// Returns when the next waiter may start its own fetch instead of waiting for the running
    /// ones.
    fn next_fetch(&self, now: Instant, terms: Terms) -> Instant {
        let Some(&newest) = self.fetches.values().max() else { return now };
        if self.spare_turns > 0 || Some(newest) <= terms.too_old {
            return now;
        }

        // The backoff has no jitter, because this time is computed again whenever the next waiter
        // wakes up, and must come out the same.
        let gaps = Backoff::exponential(terms.soft_timeout).cap(LONGEST_GAP);
        newest + gaps.delay(self.attempts)
    }

    fn complete(&mut self, sent: Instant) {
        let mut old = mem::replace(self, Self::new(sent));
        for waiter in old.waiters.into_values() {
            waiter.notify_one();
        }

        // Let future requests wait only for the fetches that began after the completed one. An
        // older fetch has nothing newer to offer, and may be hanging.
        old.fetches.retain(|_, began| *began > sent);
        self.since = old.fetches.values().copied().min().unwrap_or(sent);
        self.attempts = u32::from(!old.fetches.is_empty());
        self.fetches = old.fetches;
    }

    fn fail(&mut self, rank: Rank, is_outage: bool) {
        // Let two waiters fetch for each failed fetch, so that in an outage, the waiters do not
        // have to fail one at a time. But if an earlier fetch is still running, keep waiting for
        // it: the service may have refused this fetch while it still serves the earlier one.
        let began = self.fetches.remove(&rank);
        if self.fetches.values().all(|&other| Some(other) >= began) {
            self.spare_turns = (self.spare_turns + 2).min(self.waiters.len());
        }

        if is_outage && !mem::replace(&mut self.is_outage, true) {
            self.waiters.values().for_each(|waiter| waiter.notify_one());
        }
        self.wake_next();
    }

    fn wake_next(&self) {
        if let Some(next) = self.waiters.values().next_back() {
            next.notify_one();
        }
    }
}
