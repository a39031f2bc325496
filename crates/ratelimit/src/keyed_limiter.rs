#![cfg(feature = "std")]

pub(crate) mod builder;
mod maintenance;

use alloc::borrow::ToOwned;
use core::hash::{BuildHasher, Hash};
use core::sync::atomic::AtomicUsize;
use std::hash::RandomState;

use equivalent::Equivalent;
use voussoir_core::internal::ReadClock;
use voussoir_core::internal::ShardedMap;
use voussoir_core::{Nanos, Sleep, SystemClock};

use crate::algorithm::LimitAlgorithm;
use crate::decision::{Decision, Denied};
use crate::observe::{Observer, notify_decision};
use crate::raw_decision::RawDecision;
use crate::shared_state::SharedState;
use crate::token_bucket::TokenBucket;
use crate::waiting::WaitLines;

/// A rate limiter with separate state for each key, such as a user, an address, or an API key.
///
/// A check hashes the key once and holds a short lock that it shares with few other keys. It clones
/// the key only if it is new. You can look up keys by anything [`Equivalent`], such as `&str` for
/// `String`. To share a limiter between threads, put it into an `Arc`.
///
/// # Memory is bounded
///
/// The limiter holds at most `max_keys` keys. Each new key evicts a few idle ones, so there is no
/// background task. **A key that is being limited is never evicted**: a flood of new keys cannot
/// reset an attacker's limit. New keys without room share one limit: they slow each other down, but
/// not the keys that have room. After a flood, the limiter releases its memory.
///
/// A key needs `size_of::<(K, State)>() + 1` bytes, times 8/7 to 16/7 because the tables are never
/// full. [`memory_bytes`](Self::memory_bytes) returns the total.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::{KeyedLimiter, Limit};
///
/// let limit: Limit = "2/min".parse()?;
/// let limiter = KeyedLimiter::<u64>::builder(limit).max_keys(1).build()?;
///
/// assert!(limiter.check(&7).is_allowed());
/// assert!(limiter.check(&7).is_allowed());
/// assert!(!limiter.check(&7).is_allowed());
/// // 7 cannot be evicted, so 8 and 9 share a limit.
/// assert!(limiter.check_n(&8, 2).is_allowed());
/// assert!(!limiter.check(&9).is_allowed());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// If the clock is set back, the affected keys count as exhausted. So nobody is denied until the
/// clock has caught up, and no tokens are granted twice.
#[derive(Debug)]
pub struct KeyedLimiter<K, A: LimitAlgorithm = TokenBucket, S = RandomState, C = SystemClock> {
    algorithm: A,
    states: ShardedMap<K, A::State, S>,
    max_keys: usize,
    /// The largest number of keys since the tables last shrank.
    peak_keys: AtomicUsize,
    /// The state that all keys without room share.
    overflow_state: A::Shared,
    clock: C,
    observer: Observer,
    waiting: WaitLines,
}

/// The state in which a request was counted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CountedIn {
    /// The state of the key.
    Key,
    /// The state of all keys without room.
    Overflow,
}

/// Where an operation takes the time from.
#[derive(Clone, Copy)]
pub(crate) enum Time {
    /// The caller read it.
    Given(Nanos),
    /// The limiter reads its clock.
    Clock,
}

impl<K: Eq + Hash, A: LimitAlgorithm, S: BuildHasher, C: ReadClock> KeyedLimiter<K, A, S, C> {
    /// Decides on a request of cost 1 for `key`, and counts it if it is allowed.
    #[inline]
    pub fn check<Q>(&self, key: &Q) -> Decision
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        self.check_n(key, 1)
    }

    /// Decides on a request of cost `n` for `key`, and counts it if it is allowed.
    ///
    /// A cost above the limit is never allowed, see [`Decision::exceeds_capacity`]. A cost of 0
    /// always is.
    #[inline]
    pub fn check_n<Q>(&self, key: &Q, n: u32) -> Decision
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        if !self.observer.is_empty() {
            return self.check_observed(Time::Clock, key, n);
        }
        self.decide(Time::Clock, key, n, &mut CountedIn::Key)
    }

    /// Decides on a request of cost 1 for `key` at the time `now`, and counts it if it is allowed.
    ///
    /// One reading of the clock can then serve everything that a request needs.
    #[inline]
    pub fn check_at<Q>(&self, now: Nanos, key: &Q) -> Decision
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        self.check_n_at(now, key, 1)
    }

    /// Decides on a request of cost `n` for `key` at the time `now`, and counts it if it is
    /// allowed.
    #[inline]
    pub fn check_n_at<Q>(&self, now: Nanos, key: &Q, n: u32) -> Decision
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        if !self.observer.is_empty() {
            return self.check_observed(Time::Given(now), key, n);
        }
        self.decide(Time::Given(now), key, n, &mut CountedIn::Key)
    }

    #[cold]
    fn check_observed<Q>(&self, time: Time, key: &Q, n: u32) -> Decision
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let decision = self.decide(time, key, n, &mut CountedIn::Key);
        notify_decision(&self.observer, decision);
        decision
    }

    /// Decides on a request without notifying the observer, and sets `counted_in`.
    ///
    /// If it returned both, `check` would have to copy the decision, which takes about 5 ns.
    #[inline]
    pub(crate) fn decide<Q>(
        &self,
        time: Time,
        key: &Q,
        n: u32,
        counted_in: &mut CountedIn,
    ) -> Decision
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        // Read the clock before hashing the key: the CPU overlaps the two.
        let now = self.now(time);
        let known = self.states.update(key, |state| self.algorithm.decide_at(now, state, n));
        let (mut now, mut raw) = match known {
            Some(raw) => {
                *counted_in = CountedIn::Key;
                (now, raw)
            }
            None => self.decide_new(time, key, n, counted_in),
        };
        if raw.is_clock_behind() && matches!(time, Time::Clock) {
            let time = Time::Given(self.recover_clock(key));
            (now, raw) = self.decide_new(time, key, n, counted_in);
        }
        self.algorithm.decision_at(now, raw, n)
    }

    /// Decides on a request of a new key. Out of line, to keep checks of known keys short.
    #[cold]
    fn decide_new<Q>(
        &self,
        time: Time,
        key: &Q,
        n: u32,
        counted_in: &mut CountedIn,
    ) -> (Nanos, RawDecision)
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let decide =
            |now: Nanos, state: &mut A::State| (now, self.algorithm.decide_at(now, state, n));
        let (decided, place) = self.update_new(time, key, decide);
        *counted_in = place;
        decided
    }

    /// Calls `change` with the time and the state in which requests of a new key are counted.
    fn update_new<Q, R>(
        &self,
        time: Time,
        key: &Q,
        mut change: impl FnMut(Nanos, &mut A::State) -> R,
    ) -> (R, CountedIn)
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        if let Some(answer) = self.try_insert(time, key, &mut change) {
            return (answer, CountedIn::Key);
        }
        let now = self.now(time);
        (self.overflow_state.update(|state| change(now, state)), CountedIn::Overflow)
    }

    /// Inserts a state for `key` and calls `change` with it. Returns `None` if there is no room.
    fn try_insert<Q, R>(
        &self,
        time: Time,
        key: &Q,
        change: &mut impl FnMut(Nanos, &mut A::State) -> R,
    ) -> Option<R>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let mut insert = || {
            // Read the clock again under the lock. Since the last reading, another thread can have
            // evicted the key, because it was idle at a later time.
            let change = |state: &mut A::State| change(self.now(time), state);
            self.states.try_update_or_insert(key, self.max_keys, A::State::default, change).ok()
        };
        if let Some(answer) = insert() {
            if self.len() >= MIN_KEYS_TO_EVICT {
                self.evict_idle_at(self.now(time), EVICTIONS_PER_INSERT);
            }
            return Some(answer);
        }
        let has_room = self.evict_idle_at(self.now(time), EVICTIONS_WHEN_FULL) > 0;
        if has_room { insert() } else { None }
    }

    #[inline]
    fn now(&self, time: Time) -> Nanos {
        match time {
            Time::Given(now) => now,
            Time::Clock => self.clock.now(),
        }
    }

    /// Repairs the state of `key` after the clock was set back, and returns the new time.
    #[cold]
    pub(crate) fn recover_clock<Q>(&self, key: &Q) -> Nanos
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        // `recover_clock_at` requires a clock reading that is newer than the state.
        let recover =
            |state: &mut A::State| self.algorithm.recover_clock_at(self.clock.now(), state);
        if self.states.update(key, recover).is_none() {
            self.overflow_state.update(recover);
        }
        self.clock.now()
    }
}

/// The number of table slots that a new key searches for idle keys. A full table has at most 16/7
/// slots per key, so the search covers the table before half as many new keys have arrived.
const EVICTIONS_PER_INSERT: usize = 8;
/// With fewer keys, the search would pass many empty parts of the table, and release little memory.
const MIN_KEYS_TO_EVICT: usize = 128;
/// The number of slots to search if there is no room for a new key.
const EVICTIONS_WHEN_FULL: usize = 128;

impl<K: Eq + Hash, A: LimitAlgorithm, S: BuildHasher, C: ReadClock> KeyedLimiter<K, A, S, C> {
    /// Returns the decision on a request of cost 1 for `key` without counting it.
    pub fn peek<Q>(&self, key: &Q) -> Decision
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        self.peek_n(key, 1)
    }

    /// Returns the decision on a request of cost `n` for `key` without counting it.
    pub fn peek_n<Q>(&self, key: &Q, n: u32) -> Decision
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let decision = self.peek_n_at(self.clock.now(), key, n);
        if !decision.is_clock_behind() {
            return decision;
        }
        self.peek_n_at(self.recover_clock(key), key, n)
    }

    /// Returns the decision on a request of cost `n` for `key` at the time `now` without counting
    /// it.
    pub fn peek_n_at<Q>(&self, now: Nanos, key: &Q, n: u32) -> Decision
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let peek = |state: &A::State| self.algorithm.peek_at(now, state, n);
        if let Some(decision) = self.states.read(key, peek) {
            return decision;
        }
        let has_room =
            self.len() < self.max_keys || self.evict_idle_at(now, EVICTIONS_WHEN_FULL) > 0;
        if has_room { peek(&A::State::default()) } else { self.overflow_state.read(peek) }
    }

    /// Like [`peek_n`](Self::peek_n), but a key that the limiter does not hold counts as new.
    pub(crate) fn peek_known<Q>(&self, key: &Q, n: u32) -> Decision
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let now = self.clock.now();
        let peek = |state: &A::State| self.algorithm.peek_at(now, state, n);
        self.states.read(key, peek).unwrap_or_else(|| peek(&A::State::default()))
    }

    /// Takes up to `n` tokens from `key` and returns the number taken.
    ///
    /// # Errors
    ///
    /// Returns [`Denied`] if there are no tokens.
    pub fn consume_up_to<Q>(&self, key: &Q, n: u32) -> Result<u32, Denied>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let consume =
            |now: Nanos, state: &mut A::State| self.algorithm.consume_up_to_at(now, state, n);
        let decision = self.update_recovered(key, consume);
        notify_decision(&self.observer, decision);
        decision.into_result().map(|decision| decision.cost())
    }

    /// Takes `n` tokens from `key` without asking, or as many as there are.
    ///
    /// Use it for a cost that is known only afterwards, such as the bytes of a response. A token
    /// bucket with a [debt](TokenBucket::debt) goes below zero, and allows no requests until the
    /// debt is paid.
    pub fn force_consume<Q>(&self, key: &Q, n: u32)
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        self.update(key, |now, state| self.algorithm.force_consume_at(now, state, n));
    }

    /// Returns `n` tokens to `key` for a request that was counted but not served.
    ///
    /// It never returns more than were taken. A key without room gets nothing back, because nobody
    /// knows how much of the shared limit it used.
    pub fn refund<Q>(&self, key: &Q, n: u32)
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        self.refund_at(self.clock.now(), key, n, CountedIn::Key);
        self.waiting.retry_first(self.waiting.hash(key));
    }

    /// Returns `n` tokens to the state in which they were counted.
    pub(crate) fn refund_at<Q>(&self, now: Nanos, key: &Q, n: u32, counted_in: CountedIn)
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        let refund = |state: &mut A::State| self.algorithm.refund_at(now, state, n);
        match counted_in {
            CountedIn::Key => drop(self.states.update(key, refund)),
            CountedIn::Overflow => self.overflow_state.update(refund),
        }
    }

    /// Waits until a request of cost 1 for `key` is allowed, and counts it.
    ///
    /// Callers with the same key are served in the order in which they called; different keys do
    /// not wait for each other. No tokens are reserved while you wait: if you drop the future,
    /// nothing was taken. If a future is first in line but nobody polls it, the others pass it.
    /// [`check`](Self::check) does not wait in line, so it can pass the waiting callers.
    ///
    /// `sleep` is the timer of your runtime, for example `TokioSleep`. To set a deadline, use the
    /// timeout of your runtime. To add jitter, pass a closure that sleeps longer.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
    /// # #[cfg(feature = "tokio")]
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use voussoir::ratelimit::{KeyedLimiter, TokenBucket, TokioSleep};
    ///
    /// let bucket = TokenBucket::per_second(10).burst(1);
    /// let limiter = KeyedLimiter::<String>::builder(bucket).build()?;
    /// let start = tokio::time::Instant::now();
    /// for host in ["a.example", "b.example", "a.example", "b.example"] {
    ///     limiter.until_ready(host, TokioSleep).await?;
    /// }
    /// assert_eq!(start.elapsed().as_millis(), 100);
    /// # Ok(())
    /// # }
    /// # #[cfg(not(feature = "tokio"))]
    /// # fn main() {}
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Denied`] if the limit can never allow the request.
    pub async fn until_ready<Q>(&self, key: &Q, sleep: impl Sleep) -> Result<(), Denied>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        self.until_ready_n(key, 1, sleep).await
    }

    /// Waits until a request of cost `n` for `key` is allowed, and counts it. See
    /// [`until_ready`](Self::until_ready).
    ///
    /// # Errors
    ///
    /// Returns [`Denied`] if the limit can never allow the request.
    pub async fn until_ready_n<Q>(&self, key: &Q, n: u32, sleep: impl Sleep) -> Result<(), Denied>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let take =
            |now: Nanos, state: &mut A::State| self.algorithm.check_undelayed_at(now, state, n);
        let take = || self.update_recovered(key, take);
        let (now, peek) = (|| self.clock.now(), || self.peek_n(key, n));
        let line = self.waiting.hash(key);
        let decision = self.waiting.wait(line, now, take, peek, sleep).await;
        notify_decision(&self.observer, decision);
        decision.into_result().map(|_| ())
    }

    /// Calls `change` with the time and the state in which requests of `key` are counted.
    fn update<Q, R>(&self, key: &Q, mut change: impl FnMut(Nanos, &mut A::State) -> R) -> R
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let now = self.clock.now();
        let known = self.states.update(key, |state| change(now, state));
        known.unwrap_or_else(|| self.update_new(Time::Clock, key, change).0)
    }

    /// Calls `decide` with the state of `key`. If the decision shows that the clock was set back,
    /// repairs the state and calls `decide` again.
    fn update_recovered<Q>(
        &self,
        key: &Q,
        decide: impl Fn(Nanos, &mut A::State) -> Decision,
    ) -> Decision
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let decision = self.update(key, &decide);
        if !decision.is_clock_behind() {
            return decision;
        }
        self.recover_clock(key);
        self.update(key, &decide)
    }
}
