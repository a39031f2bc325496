use core::pin::pin;
use core::time::Duration;

use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, Outcome, Sleep};

use super::Parts;
use crate::breaker::CircuitBreaker;
use crate::breaker::error::CircuitOpen;
use crate::deadline::Deadline;
use crate::error::{AttemptError, ErrorClass};
use crate::permit::Permit;
use crate::retry::attempts::Attempt;

/// The data that all attempts of a call share.
pub(super) struct Attempting<'a, C, S, W, J> {
    pub(super) parts: &'a Parts<C>,
    /// Whether to block the thread while waiting for the bulkhead.
    pub(super) blocks: bool,
    /// The deadline of the whole call.
    pub(super) deadline: Deadline,
    pub(super) sleep: &'a S,
    pub(super) work: &'a W,
    pub(super) classify: &'a J,
}

impl<C: ReadClock, S: Sleep, W, J> Attempting<'_, C, S, W, J> {
    /// Makes one attempt, which starts at `now`.
    ///
    /// Permits that are dropped on the way, because a later part refuses the attempt, count as
    /// ignored.
    pub(super) async fn run<T, E, F>(&self, now: Nanos, number: u32) -> Result<T, AttemptError<E>>
    where
        W: Fn(Attempt) -> F,
        J: Fn(&E) -> ErrorClass,
        F: Future<Output = Result<T, E>>,
    {
        let Self { parts, deadline, .. } = *self;
        let left = deadline.check_at(now)?;
        let mut breaker = parts.admit_at(now)?;
        let (mut permit, mut start) = (None, now);
        if let Some(bulkhead) = &parts.bulkhead {
            permit = bulkhead.take();
            if permit.is_none() {
                // Ask the breaker again after the wait: it may open, and the wait is not part of the
                // call.
                drop(breaker);
                let left = if deadline.is_set() { left } else { Duration::MAX };
                permit = Some(if self.blocks {
                    bulkhead.acquire_within(left)?
                } else {
                    bulkhead.acquire_async_within(left, |delay| self.sleep.sleep(delay)).await?
                });
                start = parts.clock.now();
                breaker = parts.admit_at(start)?;
            }
        }
        let own = parts.attempt_timeout;
        let own = own.map_or(Deadline::NEVER, |limit| Deadline::within_at(start, limit));
        let attempt = Attempt::new(number, own.earlier(deadline));
        let result = {
            let future = pin!((self.work)(attempt));
            attempt.deadline.limit_at(start, &parts.clock, self.sleep, future).await
        };
        let result = match result {
            Ok(result) => result.map_err(AttemptError::Inner),
            Err(exceeded) => Err(AttemptError::TimedOut(exceeded)),
        };
        let now = parts.clock.now();
        let outcome = match &result {
            Ok(_) => Outcome::Success,
            Err(AttemptError::Inner(error)) => (self.classify)(error).outcome(),
            Err(_) if parts.had_full_time(now.saturating_duration_since(start)) => {
                Outcome::TimedOut
            }
            // The caller had little time. That says nothing about the callee.
            Err(_) => Outcome::Ignored,
        };
        drop(permit);
        if let Some(breaker) = breaker {
            breaker.finish_at(now, outcome);
        }
        result
    }
}

impl<C> Parts<C> {
    /// Asks the circuit breaker, if there is one.
    fn admit_at(&self, now: Nanos) -> Result<Option<Permit<'_, CircuitBreaker<C>>>, CircuitOpen> {
        self.breaker.as_ref().map(|breaker| breaker.try_acquire_at(now)).transpose()
    }

    /// Returns whether an attempt that ran for this long had all the time that attempts should
    /// have.
    fn had_full_time(&self, ran: Duration) -> bool {
        self.attempt_timeout.or(self.timeout).is_some_and(|limit| ran >= limit)
    }
}
