use core::num::NonZero;

use voussoir_core::Nanos;
use voussoir_core::internal::ReadClock;

use super::error::CircuitOpen;
use super::state::{BreakerState, Word};
use super::{Admission, CircuitBreaker};
use crate::event::BreakerEvent;
use crate::permit::Permit;
use crate::sync::{self, Ordering};

impl<C> CircuitBreaker<C> {
    /// Admits a call at `now`.
    ///
    /// Takes constant time, does not allocate, and writes nothing while the breaker is closed.
    ///
    /// # Errors
    ///
    /// Returns [`CircuitOpen`] if the breaker is open or isolated, if all half-open calls are
    /// taken, or at random while the breaker is ramping up.
    #[inline]
    pub fn try_acquire_at(&self, now: Nanos) -> Result<Permit<'_, Self>, CircuitOpen> {
        Ok(Permit::new(self, self.admit(|| now)?))
    }

    #[inline]
    fn admit(&self, now: impl FnOnce() -> Nanos) -> Result<Admission, CircuitOpen> {
        let word = self.word();
        if word.is_closed() && !self.settings.times_calls() {
            return Ok(Admission { generation: word.generation(), start: Nanos::ZERO });
        }
        self.admit_slow(now())
    }

    /// Out of line, so that the path of a closed breaker can be inlined.
    #[inline(never)]
    fn admit_slow(&self, now: Nanos) -> Result<Admission, CircuitOpen> {
        let admitted = self.decide(now);
        if let Err(open) = admitted {
            self.notify(BreakerEvent::CircuitOpen(open));
        }
        admitted
    }

    fn decide(&self, now: Nanos) -> Result<Admission, CircuitOpen> {
        let admission = |word: Word| Admission { generation: word.generation(), start: now };
        loop {
            let word = self.word();
            let deadline = self.deadline.load(Ordering::Acquire);
            let period = self.period.load(Ordering::Acquire);
            if word.is_changing() || self.word() != word {
                sync::yield_now();
                continue;
            }
            match word.state() {
                BreakerState::Closed | BreakerState::Disabled | BreakerState::MetricsOnly => {
                    return Ok(admission(word));
                }
                BreakerState::Isolated => return Err(CircuitOpen::ISOLATED),
                BreakerState::HalfOpen
                    if word.admitted() < u32::from(self.settings.half_open_calls) =>
                {
                    let to = word.admit();
                    if deadline > now.as_nanos() {
                        if self.swap(word, to) {
                            return Ok(admission(word));
                        }
                    } else if self.swap(word, word.changing()) {
                        // The call came late. Without a new deadline, the next call would start a new
                        // phase, in which the outcome of this one does not count.
                        let deadline = now.as_nanos().saturating_add(period);
                        self.deadline.store(deadline, Ordering::Release);
                        self.state.store(to.0, Ordering::Release);
                        return Ok(admission(word));
                    }
                    continue;
                }
                _ => {}
            }
            let latest = now.as_nanos().saturating_add(period);
            if deadline > latest {
                // The clock was set back. Start the period again.
                if self.swap(word, word.changing()) {
                    self.deadline.store(latest, Ordering::Release);
                    self.state.store(word.0, Ordering::Release);
                }
                continue;
            }
            match (word.state(), NonZero::new(deadline.saturating_sub(now.as_nanos()))) {
                (BreakerState::RampingUp, None) => {
                    let closed = Word::new(BreakerState::Closed, word.generation());
                    if self.swap(word, closed) {
                        self.notify_change(word, closed);
                    }
                }
                (BreakerState::RampingUp, Some(left)) if self.draws_admission(left) => {
                    return Ok(admission(word));
                }
                (_, Some(left)) => return Err(CircuitOpen::until(left)),
                (_, None) => {
                    let probing = word.next(BreakerState::HalfOpen).admit();
                    let reopenings = self.reopenings.load(Ordering::Acquire);
                    if self.change(word, probing, now, self.settings.half_open_for, reopenings) {
                        return Ok(admission(probing));
                    }
                }
            }
        }
    }

    /// Decides at random whether to admit a call with `left` nanoseconds of the ramp-up to go.
    fn draws_admission(&self, left: NonZero<u64>) -> bool {
        /// As in Envoy's slow start. A smaller share would say little about the callee for long.
        const MIN_SHARE: f64 = 0.1;
        let share = 1.0 - left.get() as f64 / self.settings.ramp_up as f64;
        self.random.fraction() < share.max(MIN_SHARE)
    }
}

impl<C: ReadClock> CircuitBreaker<C> {
    /// Admits a call. Reads the clock only if the breaker is not closed or if calls are timed.
    ///
    /// # Errors
    ///
    /// See [`try_acquire_at`](Self::try_acquire_at).
    #[inline]
    pub fn try_acquire(&self) -> Result<Permit<'_, Self>, CircuitOpen> {
        Ok(Permit::new(self, self.admit(|| self.clock.now())?))
    }
}
