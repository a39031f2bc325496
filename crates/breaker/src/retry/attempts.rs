use core::mem;
use core::time::Duration;

use voussoir_core::{Nanos, Sleep};

use super::Retry;
use crate::backoff::delays::Delays;
use crate::deadline::Deadline;
use crate::error::{ErrorClass, StopReason};
use crate::event::BreakerEvent;
use crate::retry_budget::RetryBudget;

/// One attempt of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    /// The number of the attempt, from 1.
    pub number: u32,
    /// The time after which the answer comes too late.
    pub deadline: Deadline,
}

impl Attempt {
    pub(crate) const fn new(number: u32, deadline: Deadline) -> Self {
        Self { number, deadline }
    }
}

/// The attempts of one call: decides after each failure whether and when to retry.
///
/// It does not read a clock.
pub(crate) struct Attempts<'a, C> {
    retry: &'a Retry<C>,
    idempotent: bool,
    deadline: Deadline,
    start: Nanos,
    number: u32,
    /// `None` before the first retry.
    delays: Option<Delays>,
    /// The class of the error after which the budget paid for the last retry.
    paid: Option<ErrorClass>,
}

impl<'a, C> Attempts<'a, C> {
    /// Starts a call at `now` with its first attempt.
    #[inline]
    pub(crate) fn start_at(now: Nanos, retry: &'a Retry<C>) -> Self {
        if let Some(budget) = &retry.budget {
            budget.call_at(now);
        }
        let (idempotent, deadline) = (retry.config.idempotent, Deadline::NEVER);
        Self { retry, idempotent, deadline, start: now, number: 1, delays: None, paid: None }
    }

    /// Sets whether the work may be done twice, instead of the option of the retry.
    #[cfg(feature = "std")]
    pub(crate) fn idempotent(self, idempotent: bool) -> Self {
        Self { idempotent, ..self }
    }

    /// Starts no attempt at or after `deadline`.
    #[cfg(feature = "std")]
    pub(crate) fn until(self, deadline: Deadline) -> Self {
        Self { deadline, ..self }
    }

    /// Returns the number of the current attempt, from 1.
    pub(crate) const fn number(&self) -> u32 {
        self.number
    }

    /// Returns the current attempt, which starts at `now`.
    #[inline]
    pub(crate) fn attempt_at(&self, now: Nanos) -> Attempt {
        let limit = self.retry.config.attempt_timeout;
        let own = limit.map_or(Deadline::NEVER, |limit| Deadline::within_at(now, limit));
        Attempt::new(self.number, own.earlier(self.deadline))
    }

    /// Ends the call: the current attempt succeeded. Reads the time only for a budget.
    #[inline]
    pub(crate) fn succeed(self, now: impl FnOnce() -> Nanos) {
        if let Some(budget) = &self.retry.budget {
            budget.success_at(now(), self.paid);
        }
        self.retry
            .observer
            .notify(|observe| observe(&BreakerEvent::Succeeded { attempts: self.number }));
    }

    /// Returns the delay before the next attempt, after the current one failed at `now`.
    ///
    /// Takes constant time and does not allocate.
    ///
    /// # Errors
    ///
    /// Returns the reason if there is no next attempt.
    pub(crate) fn failure_at(
        &mut self,
        now: Nanos,
        class: ErrorClass,
    ) -> Result<Duration, StopReason> {
        match self.decide(now, class) {
            Ok(delay) => {
                let attempt = self.number;
                self.number = self.number.saturating_add(1);
                let event = BreakerEvent::Retrying { attempt, class, delay };
                self.retry.observer.notify(|observe| observe(&event));
                Ok(delay)
            }
            Err(reason) => Err(self.stop(reason)),
        }
    }

    /// Waits for the delay that [`failure_at`](Self::failure_at) returned at `now`. If the future is
    /// dropped before the next attempt, the budget gets its tokens back.
    pub(crate) async fn pause_at(&self, now: Nanos, delay: Duration, sleep: &impl Sleep) {
        let budget = self.retry.budget.as_deref().zip(self.paid);
        let refund = Refund { budget, now };
        sleep.sleep(delay).await;
        mem::forget(refund);
    }

    /// Ends the call for this reason and returns it.
    pub(crate) fn stop(&self, reason: StopReason) -> StopReason {
        self.retry
            .observer
            .notify(|observe| observe(&BreakerEvent::GaveUp { attempts: self.number, reason }));
        reason
    }

    fn decide(&mut self, now: Nanos, class: ErrorClass) -> Result<Duration, StopReason> {
        let Retry { config, budget, random, .. } = self.retry;
        match class {
            ErrorClass::Permanent => return Err(StopReason::Permanent),
            ErrorClass::Unrepeatable(_) => return Err(StopReason::Unrepeatable),
            _ => {}
        }
        if !self.idempotent && !class.is_undone() {
            return Err(StopReason::NotIdempotent);
        }
        if config.max_attempts.is_some_and(|max| self.number >= max) {
            return Err(StopReason::MaxAttempts);
        }
        let left = match config.max_elapsed {
            Some(max) => max.saturating_sub(now.saturating_duration_since(self.start)),
            None => Duration::MAX,
        };
        let asked = match class {
            ErrorClass::Refused { retry_after } => retry_after.unwrap_or_default(),
            _ => Duration::ZERO,
        };
        if left.is_zero() || asked > left {
            return Err(StopReason::MaxElapsed);
        }
        if asked > config.max_retry_after {
            return Err(StopReason::RetryAfter);
        }
        let delays =
            self.delays.get_or_insert_with(|| Delays::new(&config.backoff, random.random()));
        let drawn = delays.next().unwrap_or_default();
        // Add the drawn delay to the one that the callee asked for. Otherwise, all clients that got
        // the same answer would come back at the same time.
        let delay = asked.saturating_add(drawn).min(left);
        if self.deadline.check_at(now.saturating_add(delay)).is_err() {
            return Err(StopReason::Deadline);
        }
        if let Some(budget) = budget {
            if !budget.try_withdraw_at(now, class) {
                return Err(StopReason::Budget);
            }
            self.paid = Some(class);
        }
        Ok(delay)
    }
}

/// Returns the tokens for a retry when it is dropped.
struct Refund<'a> {
    budget: Option<(&'a RetryBudget, ErrorClass)>,
    now: Nanos,
}

impl Drop for Refund<'_> {
    fn drop(&mut self) {
        if let Some((budget, class)) = self.budget {
            budget.refund_at(self.now, class);
        }
    }
}
