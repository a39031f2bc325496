use alloc::sync::Arc;

#[cfg(feature = "std")]
use voussoir_core::Sleep;
use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, Nanos, SystemClock};

use crate::algorithm::LimitAlgorithm;
use crate::decision::{Decision, Denied};
use crate::observe::{LimiterEvent, Observer, notify_decision};
use crate::reconfigure::ReconfigureMode;
use crate::shared_state::SharedState;
use crate::snapshot::LimiterSnapshot;
use crate::token_bucket::TokenBucket;
#[cfg(feature = "std")]
use crate::waiting::WaitLines;

/// A rate limiter for one thing, such as the calls to a partner's API.
///
/// The state is one atomic word. A check reads the clock and changes the word; a denied request
/// changes nothing. To share a limiter between threads, put it into a `static` or an `Arc`.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::{Limiter, ManualClock, TokenBucket};
///
/// let bucket = TokenBucket::per_second(2);
/// let limiter = Limiter::builder(bucket).clock(ManualClock::new()).build()?;
/// assert!(limiter.check().is_allowed());
/// assert!(limiter.check().is_allowed());
///
/// let denied = limiter.check().into_result().unwrap_err();
/// assert_eq!(denied.to_string(), "rate limited: cost 1, 0 of 2 left; retry after 500ms");
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
///
/// If the clock is set back, the limiter counts as exhausted. So nobody is denied until the clock
/// has caught up, and no tokens are granted twice.
#[derive(Debug)]
pub struct Limiter<A: LimitAlgorithm = TokenBucket, C = SystemClock> {
    algorithm: A,
    state: A::Shared,
    clock: C,
    observer: Observer,
    #[cfg(feature = "std")]
    waiting: WaitLines,
}

/// Options of a [`Limiter`].
#[derive(Clone, Debug)]
#[must_use = "a builder has no effect until you call `build`"]
pub struct LimiterBuilder<A, C = SystemClock> {
    algorithm: A,
    clock: C,
    observer: Observer,
}

impl Limiter {
    /// Returns a builder for a limiter with this algorithm, or with a [`Limit`](crate::Limit) from
    /// a configuration.
    pub const fn builder<A: LimitAlgorithm>(algorithm: A) -> LimiterBuilder<A> {
        LimiterBuilder { algorithm, clock: SystemClock, observer: Observer::new() }
    }
}

impl<A: LimitAlgorithm, C> LimiterBuilder<A, C> {
    /// Sets the clock, [`SystemClock`] by default.
    pub fn clock<D>(self, clock: D) -> LimiterBuilder<A, D> {
        LimiterBuilder { algorithm: self.algorithm, clock, observer: self.observer }
    }

    /// Calls `observer` after each decision. See [`observe`](crate::observe).
    pub fn observer(
        mut self,
        observer: impl Fn(&LimiterEvent<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Builds the limiter.
    ///
    /// # Errors
    ///
    /// Returns the option of the algorithm that is invalid, for example a burst of 0.
    pub fn build(self) -> Result<Limiter<A, C>, ConfigError> {
        self.algorithm.validate()?;
        Ok(Limiter {
            state: self.algorithm.new_shared(),
            algorithm: self.algorithm,
            clock: self.clock,
            observer: self.observer,
            #[cfg(feature = "std")]
            waiting: WaitLines::default(),
        })
    }
}

/// Operations that take the time as an argument. One reading of the clock can then serve everything
/// that a request needs.
impl<A: LimitAlgorithm, C> Limiter<A, C> {
    /// Decides on a request of cost 1, and counts it if it is allowed.
    #[inline]
    pub fn check_at(&self, now: Nanos) -> Decision {
        self.check_n_at(now, 1)
    }

    /// Decides on a request of cost `n`, and counts it if it is allowed.
    #[inline]
    pub fn check_n_at(&self, now: Nanos, n: u32) -> Decision {
        if !self.observer.is_empty() {
            return self.check_observed_at(now, n);
        }
        self.decide(now, n)
    }

    /// Returns the decision on a request of cost `n` without counting it.
    pub fn peek_n_at(&self, now: Nanos, n: u32) -> Decision {
        self.state.read(|state| self.algorithm.peek_at(now, state, n))
    }

    /// Returns the algorithm.
    pub fn algorithm(&self) -> &A {
        &self.algorithm
    }

    #[cold]
    fn check_observed_at(&self, now: Nanos, n: u32) -> Decision {
        let decision = self.decide(now, n);
        notify_decision(&self.observer, decision);
        decision
    }

    #[inline]
    fn decide(&self, now: Nanos, n: u32) -> Decision {
        let raw = self.state.update(|state| self.algorithm.decide_at(now, state, n));
        self.algorithm.decision_at(now, raw, n)
    }
}

impl<A: LimitAlgorithm, C: ReadClock> Limiter<A, C> {
    /// Decides on a request of cost 1, and counts it if it is allowed.
    #[inline]
    pub fn check(&self) -> Decision {
        self.check_n(1)
    }

    /// Decides on a request of cost `n`, and counts it if it is allowed.
    ///
    /// A cost above the limit is never allowed, see [`Decision::exceeds_capacity`]. A cost of 0
    /// always is.
    #[inline]
    pub fn check_n(&self, n: u32) -> Decision {
        if !self.observer.is_empty() {
            return self.check_observed(n);
        }
        self.decide_now(|now| self.decide(now, n))
    }

    #[cold]
    fn check_observed(&self, n: u32) -> Decision {
        let decision = self.decide_now(|now| self.decide(now, n));
        notify_decision(&self.observer, decision);
        decision
    }

    /// Returns the decision on a request of cost 1 without counting it.
    pub fn peek(&self) -> Decision {
        self.peek_n(1)
    }

    /// Returns the decision on a request of cost `n` without counting it.
    pub fn peek_n(&self, n: u32) -> Decision {
        self.decide_now(|now| self.peek_n_at(now, n))
    }

    /// Takes up to `n` tokens and returns the number taken.
    ///
    /// # Errors
    ///
    /// Returns [`Denied`] if there are no tokens.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
    /// use voussoir::ratelimit::{Limiter, ManualClock, TokenBucket};
    ///
    /// let bucket = TokenBucket::per_second(5);
    /// let limiter = Limiter::builder(bucket).clock(ManualClock::new()).build()?;
    /// assert_eq!(limiter.consume_up_to(3)?, 3);
    /// assert_eq!(limiter.consume_up_to(3)?, 2);
    /// assert!(limiter.consume_up_to(3).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn consume_up_to(&self, n: u32) -> Result<u32, Denied> {
        let consume =
            |now| self.state.update(|state| self.algorithm.consume_up_to_at(now, state, n));
        let decision = self.decide_now(consume);
        notify_decision(&self.observer, decision);
        decision.into_result().map(|decision| decision.cost())
    }

    /// Takes `n` tokens without asking, or as many as there are.
    ///
    /// Use it for a cost that is known only afterwards, such as the bytes of a response. A token
    /// bucket with a [debt](TokenBucket::debt) goes below zero, and allows no requests until the
    /// debt is paid.
    pub fn force_consume(&self, n: u32) {
        let now = self.clock.now();
        self.state.update(|state| self.algorithm.force_consume_at(now, state, n));
    }

    /// Returns `n` tokens for a request that was counted but not served.
    ///
    /// It never returns more than were taken. Right after a check, it undoes the check.
    pub fn refund(&self, n: u32) {
        let now = self.clock.now();
        self.state.update(|state| self.algorithm.refund_at(now, state, n));
        #[cfg(feature = "std")]
        self.waiting.retry_first(0);
    }

    /// Waits until a request of cost 1 is allowed, and counts it.
    ///
    /// Callers are served in the order in which they called. No tokens are reserved while you wait:
    /// if you drop the future, nothing was taken. If a future is first in line but nobody polls it,
    /// the others pass it. [`check`](Self::check) does not wait in line, so it can pass the waiting
    /// callers.
    ///
    /// `sleep` is the timer of your runtime, for example `TokioSleep`. To set a deadline, use the
    /// timeout of your runtime. To add jitter, pass a closure that sleeps longer.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
    /// # #[cfg(feature = "tokio")]
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use futures_util::{StreamExt, stream};
    /// use voussoir::ratelimit::{Limiter, TokenBucket, TokioSleep};
    ///
    /// let bucket = TokenBucket::per_second(10).burst(1);
    /// let limiter = Limiter::builder(bucket).build()?;
    /// let start = tokio::time::Instant::now();
    ///
    /// // Pace a stream: fetch ten pages per second.
    /// let pages = stream::iter(1..=3).then(async |page| {
    ///     limiter.until_ready(TokioSleep).await.map(|()| page)
    /// });
    /// assert_eq!(pages.count().await, 3);
    /// assert_eq!(start.elapsed().as_millis(), 200);
    /// # Ok(())
    /// # }
    /// # #[cfg(not(feature = "tokio"))]
    /// # fn main() {}
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Denied`] if the limit can never allow the request.
    #[cfg(feature = "std")]
    pub async fn until_ready(&self, sleep: impl Sleep) -> Result<(), Denied> {
        self.until_ready_n(1, sleep).await
    }

    /// Waits until a request of cost `n` is allowed, and counts it. See
    /// [`until_ready`](Self::until_ready).
    ///
    /// # Errors
    ///
    /// Returns [`Denied`] if the limit can never allow the request.
    #[cfg(feature = "std")]
    pub async fn until_ready_n(&self, n: u32, sleep: impl Sleep) -> Result<(), Denied> {
        let take = || {
            self.decide_now(|now| {
                self.state.update(|state| self.algorithm.check_undelayed_at(now, state, n))
            })
        };
        let (now, peek) = (|| self.clock.now(), || self.peek_n(n));
        let decision = self.waiting.wait(0, now, take, peek, sleep).await;
        notify_decision(&self.observer, decision);
        decision.into_result().map(|_| ())
    }

    /// Replaces the limit. `mode` says what happens to the available tokens.
    ///
    /// It needs exclusive access, so that checks do not need a lock to read the limit. If you share
    /// the limiter, keep it in an `ArcSwap` or behind a lock.
    ///
    /// # Errors
    ///
    /// Returns the option that is invalid. The limiter then keeps the old limit.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
    /// use voussoir::ratelimit::{Limiter, ManualClock, ReconfigureMode, TokenBucket};
    ///
    /// let bucket = TokenBucket::per_hour(100);
    /// let mut limiter = Limiter::builder(bucket).clock(ManualClock::new()).build()?;
    /// assert_eq!(limiter.check_n(60).remaining(), 40);
    /// limiter.reconfigure(TokenBucket::per_hour(200), ReconfigureMode::Proportional)?;
    /// assert_eq!(limiter.peek_n(0).remaining(), 80);
    /// # Ok::<(), voussoir_ratelimit::ConfigError>(())
    /// ```
    pub fn reconfigure(&mut self, algorithm: A, mode: ReconfigureMode) -> Result<(), ConfigError> {
        algorithm.validate()?;
        let now = self.clock.now();
        let state =
            self.state.read(|state| algorithm.convert_at(now, &self.algorithm, state, mode));
        self.state = algorithm.new_shared();
        self.algorithm = algorithm;
        self.state.update(|new| new.clone_from(&state));
        Ok(())
    }

    /// Returns the state in a form that can be saved, for example to [restore](Self::restore) it
    /// after a restart.
    pub fn snapshot(&self) -> LimiterSnapshot {
        let now = self.clock.now();
        self.state.read(|state| self.algorithm.snapshot_at(now, state))
    }

    /// Replaces the state with one that was saved from a limiter with the same limit.
    pub fn restore(&self, snapshot: &LimiterSnapshot) {
        let restored = self.algorithm.restore_at(self.clock.now(), snapshot);
        self.state.update(|state| state.clone_from(&restored));
        #[cfg(feature = "std")]
        self.waiting.retry_first(0);
    }

    /// Calls `decide` with the current time. If the decision shows that the clock was set back, repairs
    /// the state and calls `decide` again.
    #[inline]
    fn decide_now(&self, decide: impl Fn(Nanos) -> Decision) -> Decision {
        let decision = decide(self.clock.now());
        if decision.is_clock_behind() { decide(self.recover_clock()) } else { decision }
    }

    /// Repairs the state after the clock was set back, and returns the new time.
    #[cold]
    fn recover_clock(&self) -> Nanos {
        // `recover_clock_at` requires a clock reading that is newer than the state.
        self.state.update(|state| self.algorithm.recover_clock_at(self.clock.now(), state));
        self.clock.now()
    }
}

#[cfg(all(test, voussoir_loom))]
mod models {
    use loom::sync::Arc;
    use loom::thread;
    use voussoir_core::Nanos;

    use super::Limiter;
    use crate::algorithm::LimitAlgorithm;
    use crate::fixed_window::FixedWindow;
    use crate::shared_state::SharedState;
    use crate::token_bucket::TokenBucket;

    #[test]
    fn threads_are_allowed_exactly_the_burst() {
        loom::model(|| {
            let limiter = Limiter::builder(TokenBucket::per_second(2)).build().unwrap();
            let limiter = Arc::new(limiter);
            let allowed = |limiter: &Limiter| {
                (0..2).filter(|_| limiter.check_at(Nanos::ZERO).is_allowed()).count()
            };
            let other = {
                let limiter = Arc::clone(&limiter);
                thread::spawn(move || allowed(&limiter))
            };
            assert_eq!(allowed(&limiter) + other.join().unwrap(), 2);
        });
    }

    #[test]
    fn threads_with_different_times_are_allowed_no_more_than_at_the_later_time() {
        loom::model(|| {
            let limiter = Limiter::builder(TokenBucket::per_second(1)).build().unwrap();
            let limiter = Arc::new(limiter);
            let other = {
                let limiter = Arc::clone(&limiter);
                thread::spawn(move || limiter.check_at(Nanos::ZERO).is_allowed())
            };
            let ours = limiter.check_at(Nanos::from_millis(999)).is_allowed();
            assert!(other.join().unwrap() ^ ours);
        });
    }

    #[test]
    fn refunded_tokens_are_granted_once() {
        loom::model(|| {
            let window = FixedWindow::per_second(2);
            let limiter = Arc::new(Limiter::builder(window).build().unwrap());
            assert!(limiter.check_at(Nanos::ZERO).is_allowed());
            let other = {
                let limiter = Arc::clone(&limiter);
                thread::spawn(move || {
                    limiter.state.update(|state| window.refund_at(Nanos::ZERO, state, 1));
                })
            };
            let ours = (0..2).filter(|_| limiter.check_at(Nanos::ZERO).is_allowed()).count();
            other.join().unwrap();
            let left = limiter.peek_n_at(Nanos::ZERO, 0).remaining() as usize;
            assert_eq!(ours + left, 2);
        });
    }
}
