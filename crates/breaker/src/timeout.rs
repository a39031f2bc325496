use core::pin::pin;
use core::time::Duration;

use thiserror::Error;
use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, Sleep, SystemClock, duration};

use crate::deadline::{Deadline, DeadlineExceeded};

/// A time limit for futures.
///
/// A future that takes too long is dropped. For work on a thread, use a [`Deadline`].
///
/// ```
/// # #[cfg(feature = "tokio")] {
/// use std::time::Duration;
/// use voussoir_breaker::{Timeout, TokioSleep};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let timeout = Timeout::new(Duration::from_secs(2))?;
/// let answer = timeout.call_async(TokioSleep, |_deadline| async { Ok::<_, std::io::Error>(42) });
/// assert_eq!(answer.await?, 42);
/// # Ok(())
/// # }
/// # }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Timeout<C = SystemClock> {
    limit: Duration,
    clock: C,
}

/// The error of a call through a [`Timeout`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TimeoutError<E> {
    /// The call took too long.
    #[error(transparent)]
    TimedOut(#[from] DeadlineExceeded),
    /// The call returned this error in time.
    #[error("{0}")]
    Inner(#[source] E),
}

impl Timeout {
    /// Creates a time limit for each call.
    ///
    /// # Errors
    ///
    /// Returns an error if `limit` is zero.
    pub fn new(limit: Duration) -> Result<Self, ConfigError> {
        check_timeout("limit", Some(limit))?;
        Ok(Self { limit, clock: SystemClock })
    }
}

impl<C> Timeout<C> {
    /// Sets the clock.
    pub fn clock<D>(self, clock: D) -> Timeout<D> {
        Timeout { limit: self.limit, clock }
    }
}

impl<C: ReadClock> Timeout<C> {
    /// Awaits the future of `work`, and drops it when the time is up.
    ///
    /// # Errors
    ///
    /// Returns [`TimeoutError::TimedOut`] if the time was up, or the error of the future.
    pub async fn call_async<T, E, F>(
        &self,
        sleep: impl Sleep,
        work: impl FnOnce(Deadline) -> F,
    ) -> Result<T, TimeoutError<E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        let now = self.clock.now();
        let deadline = Deadline::within_at(now, self.limit);
        let future = pin!(work(deadline));
        let result = deadline.limit_at(now, &self.clock, &sleep, future).await?;
        result.map_err(TimeoutError::Inner)
    }
}

pub(crate) fn check_timeout(
    option: &'static str,
    limit: Option<Duration>,
) -> Result<(), ConfigError> {
    if limit.is_some_and(|limit| limit.is_zero()) {
        return Err(ConfigError::new(option, duration::text(Duration::ZERO), "1ns or more"));
    }
    Ok(())
}
