use core::cell::RefCell;
use core::pin::pin;
use core::time::Duration;

use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, Sleep};

use super::Retry;
use super::attempts::{Attempt, Attempts};
use super::config::RetryConfig;
use crate::blocking::{BlockingSleep, finish_at_once};
use crate::error::{AttemptError, CallError, ErrorClass};

impl<C: ReadClock> Retry<C> {
    /// Calls `work` until it succeeds or must not be retried. Waits with `sleep` in between.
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
    /// ```
    /// # use std::time::Duration;
    /// # use voussoir_breaker::{Backoff, ErrorClass, Retry, StopReason};
    /// # let retry = Retry::builder(Backoff::fixed(Duration::ZERO)).idempotent().build()?;
    /// let result = retry.call_with(
    ///     std::thread::sleep,
    ///     |_attempt| Err::<(), _>(404),
    ///     |status| match status {
    ///         429 | 503 => ErrorClass::Refused { retry_after: None },
    ///         400..500 => ErrorClass::Permanent,
    ///         _ => ErrorClass::Transient,
    ///     },
    /// );
    /// assert_eq!(result.unwrap_err().stop, StopReason::Permanent);
    /// # Ok::<(), voussoir_breaker::ConfigError>(())
    /// ```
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
        finish_at_once(self.call_async_with(BlockingSleep::new(sleep), work, classify))
    }

    /// Like [`call`](Self::call), but for futures.
    ///
    /// If you drop the future, the current attempt is dropped and no other one starts.
    ///
    /// # Errors
    ///
    /// See [`call`](Self::call).
    pub async fn call_async<T, E, F>(
        &self,
        sleep: impl Sleep,
        work: impl FnMut(Attempt) -> F,
    ) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        self.call_async_with(sleep, work, |_| ErrorClass::Transient).await
    }

    /// Like [`call_async`](Self::call_async), but `classify` decides what an error means.
    ///
    /// # Errors
    ///
    /// See [`call`](Self::call).
    pub async fn call_async_with<T, E, F>(
        &self,
        sleep: impl Sleep,
        mut work: impl FnMut(Attempt) -> F,
        classify: impl Fn(&E) -> ErrorClass,
    ) -> Result<T, CallError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let mut now = self.now();
        let mut attempts = Attempts::start_at(now, self);
        loop {
            let attempt = attempts.attempt_at(now);
            let result = {
                let future = pin!(work(attempt));
                attempt.deadline.limit_at(now, &self.clock, &sleep, future).await
            };
            let (cause, class) = match result {
                Ok(Ok(value)) => {
                    attempts.succeed(|| self.clock.now());
                    return Ok(value);
                }
                Ok(Err(error)) => {
                    let class = classify(&error);
                    (AttemptError::Inner(error), class)
                }
                Err(exceeded) => (AttemptError::TimedOut(exceeded), ErrorClass::TimedOut),
            };
            now = self.now();
            match attempts.failure_at(now, class) {
                Ok(delay) => {
                    drop(cause);
                    attempts.pause_at(now, delay, &sleep).await;
                }
                Err(stop) => return Err(CallError { cause, attempts: attempts.number(), stop }),
            }
            now = self.now();
        }
    }

    /// Reads the clock if an option depends on the time.
    fn now(&self) -> Nanos {
        let RetryConfig { max_elapsed, attempt_timeout, .. } = self.config;
        let needs_time =
            max_elapsed.is_some() || attempt_timeout.is_some() || self.budget.is_some();
        if needs_time { self.clock.now() } else { Nanos::ZERO }
    }
}
