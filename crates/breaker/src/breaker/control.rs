use core::time::Duration;

use voussoir_core::Nanos;
use voussoir_core::internal::ReadClock;

use super::CircuitBreaker;
use super::state::BreakerState;
use crate::sync;

/// Methods that change the state by hand. Outcomes of earlier calls do not count afterwards.
impl<C> CircuitBreaker<C> {
    /// Opens the breaker at `now` for `time`.
    pub fn trip_for_at(&self, now: Nanos, time: Duration) {
        self.trip_until_done(now, Some(Nanos::from_duration(time).as_nanos()));
    }

    /// Refuses all calls until you change the state again.
    pub fn isolate(&self) {
        self.force(BreakerState::Isolated);
    }

    /// Admits all calls, and counts no outcomes, until you change the state again.
    pub fn disable(&self) {
        self.force(BreakerState::Disabled);
    }

    /// Admits all calls, and counts their outcomes, until you change the state again.
    ///
    /// The observer is told once when the breaker would have opened. Use this state to try out
    /// options.
    pub fn metrics_only(&self) {
        self.force(BreakerState::MetricsOnly);
    }

    /// Closes the breaker and empties its window.
    pub fn reset(&self) {
        self.force(BreakerState::Closed);
    }

    fn force(&self, state: BreakerState) {
        loop {
            let word = self.word();
            if self.change(word, word.next(state), Nanos::ZERO, 0, 0) {
                return;
            }
            sync::yield_now();
        }
    }

    fn trip_until_done(&self, now: Nanos, period: Option<u64>) {
        while !self.open(self.word(), now, period) {
            sync::yield_now();
        }
    }
}

impl<C: ReadClock> CircuitBreaker<C> {
    /// Opens the breaker as if too many calls had failed.
    pub fn trip(&self) {
        self.trip_until_done(self.clock.now(), None);
    }

    /// Opens the breaker for `time`, for example because the callee sent a `Retry-After` header.
    ///
    /// ```
    /// use std::time::Duration;
    /// use voussoir_breaker::{CircuitBreaker, ManualClock};
    ///
    /// let breaker = CircuitBreaker::builder().clock(ManualClock::new()).build()?;
    /// breaker.trip_for(Duration::from_secs(120));
    /// let open = breaker.try_acquire().unwrap_err();
    /// assert_eq!(open.retry_after(), Some(Duration::from_secs(120)));
    /// # Ok::<(), voussoir_breaker::ConfigError>(())
    /// ```
    pub fn trip_for(&self, time: Duration) {
        self.trip_for_at(self.clock.now(), time);
    }
}
