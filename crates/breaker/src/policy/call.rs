use alloc::boxed::Box;
use core::cell::RefCell;
use core::time::Duration;

use voussoir_core::Sleep;
use voussoir_core::internal::ReadClock;

use super::Policy;
use super::attempt::Attempting;
use crate::blocking::{BlockingSleep, finish_at_once};
use crate::bulkhead::error::BulkheadError;
use crate::deadline::Deadline;
use crate::error::{AttemptError, CallError, ErrorClass, StopReason};
use crate::retry::attempts::{Attempt, Attempts};

impl<C: ReadClock> Policy<C> {
    /// Calls `work` with this policy. Waits with `sleep` between attempts.
    ///
    /// Work on a thread cannot be interrupted: it should check the deadline of its [`Attempt`].
    ///
    /// # Errors
    ///
    /// Returns the last error, the number of attempts, and the reason why no other one followed.
    pub fn call<T, E>(
        &self,
        sleep: impl FnMut(Duration),
        work: impl FnMut(Attempt) -> Result<T, E>,
    ) -> Result<T, CallError<E>> {
        self.call_with(sleep, work, |_| ErrorClass::Transient)
    }

    /// Like [`call`](Self::call), but `classify` decides what an error means.
    ///
    /// | class | retried | circuit breaker |
    /// |---|---|---|
    /// | `Transient` | if idempotent | failure |
    /// | `TimedOut` | if idempotent | failure |
    /// | `Refused` | yes | ignored |
    /// | `Unsent` | yes | failure |
    /// | `Permanent` | no | ignored |
    /// | `Unrepeatable` | no | as its outcome |
    ///
    /// # Errors
    ///
    /// See [`call`](Self::call).
    pub fn call_with<T, E>(
        &self,
        sleep: impl FnMut(Duration),
        work: impl FnMut(Attempt) -> Result<T, E>,
        classify: impl Fn(&E) -> ErrorClass,
    ) -> Result<T, CallError<E>> {
        let work = &RefCell::new(work);
        let work = |attempt| async move { (work.borrow_mut())(attempt) };
        finish_at_once(self.run(true, &BlockingSleep::new(sleep), &work, &classify))
    }

    /// Like [`call`](Self::call), but for futures. Takes `|_| async { … }` or `async |_| { … }`.
    ///
    /// `work` is a `Fn`, because hedged attempts run side by side. If you drop the future, all
    /// attempts are dropped.
    ///
    /// # Errors
    ///
    /// See [`call`](Self::call).
    pub async fn call_async<T, E, F>(
        &self,
        sleep: impl Sleep,
        work: impl Fn(Attempt) -> F,
    ) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        self.run(false, &sleep, &work, &|_| ErrorClass::Transient).await
    }

    /// Like [`call_async`](Self::call_async), but `classify` decides what an error means. See
    /// [`call_with`](Self::call_with).
    ///
    /// # Errors
    ///
    /// See [`call`](Self::call).
    pub async fn call_async_with<T, E, F>(
        &self,
        sleep: impl Sleep,
        work: impl Fn(Attempt) -> F,
        classify: impl Fn(&E) -> ErrorClass,
    ) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        self.run(false, &sleep, &work, &classify).await
    }

    /// Makes a call. `blocks` says whether to block the thread while waiting for the bulkhead.
    async fn run<T, E, F>(
        &self,
        blocks: bool,
        sleep: &impl Sleep,
        work: &impl Fn(Attempt) -> F,
        classify: &impl Fn(&E) -> ErrorClass,
    ) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let parts = &*self.parts;
        let mut now = parts.clock.now();
        let own = parts.timeout.map_or(Deadline::NEVER, |limit| Deadline::within_at(now, limit));
        let deadline = own.earlier(self.deadline);
        let attempting = Attempting { parts, blocks, deadline, sleep, work, classify };
        let mut attempts = parts.retry.as_deref().map(|retry| {
            Attempts::start_at(now, retry).idempotent(self.idempotent).until(deadline)
        });
        loop {
            let number = attempts.as_ref().map_or(1, Attempts::number);
            let result = match &parts.hedge {
                // All attempts that a hedge starts have the number of the first one.
                Some(hedge) if self.idempotent => {
                    let run = |_| attempting.run(parts.clock.now(), number);
                    // Boxed, so that calls without a hedge do not reserve space for it.
                    Box::pin(hedge.race(deadline, sleep, run)).await
                }
                _ => attempting.run(now, number).await,
            };
            let cause = match result {
                Ok(value) => {
                    if let Some(attempts) = attempts {
                        attempts.succeed(|| parts.clock.now());
                    }
                    return Ok(value);
                }
                Err(cause) => cause,
            };
            let class = self.class(&cause, classify);
            let fail = move |stop| Err(CallError { cause, attempts: number, stop });
            let Some(attempts) = &mut attempts else { return fail(StopReason::NoRetries) };
            let Some(class) = class else { return fail(attempts.stop(StopReason::Refused)) };
            now = parts.clock.now();
            match attempts.failure_at(now, class) {
                Ok(delay) => {
                    // Drops the cause: a failed response may occupy a connection.
                    drop(fail);
                    attempts.pause_at(now, delay, sleep).await;
                }
                Err(reason) => return fail(reason),
            }
            now = parts.clock.now();
        }
    }

    /// Returns the class of an error, or `None` if the next attempt would be refused as well.
    fn class<E>(
        &self,
        cause: &AttemptError<E>,
        classify: &impl Fn(&E) -> ErrorClass,
    ) -> Option<ErrorClass> {
        let retry_refused = self.parts.retry_refused;
        match cause {
            AttemptError::Inner(error) => Some(classify(error)),
            AttemptError::TimedOut(_) => Some(ErrorClass::TimedOut),
            AttemptError::Full(BulkheadError::ZeroLimit) => None,
            AttemptError::Full(_) => Some(ErrorClass::Unsent),
            AttemptError::Open(open) => {
                let retry_after = open.retry_after().filter(|_| retry_refused)?;
                Some(ErrorClass::Refused { retry_after: Some(retry_after) })
            }
        }
    }
}
