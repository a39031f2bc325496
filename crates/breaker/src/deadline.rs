use core::future::poll_fn;
use core::pin::{Pin, pin};
use core::task::Poll;
use core::time::Duration;

use thiserror::Error;
#[cfg(feature = "std")]
use voussoir_core::SystemClock;
use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, Sleep};

/// The time after which nobody waits for an answer.
///
/// Pass the deadline of a request on to everything that the request calls. Work on a thread cannot
/// be interrupted, so it should [`check`](Self::check) its deadline between steps. To another
/// process, send the [`remaining`](Self::remaining) time: points in time of two clocks cannot be
/// compared.
///
/// Methods without a time read [`SystemClock`](voussoir_core::SystemClock), whose time
/// `Clock::system` and `QuantaClock` share. With other clocks, use the methods that end in `_at`.
///
/// ```
/// use std::time::Duration;
/// use voussoir_breaker::{Deadline, DeadlineExceeded};
///
/// fn sum(numbers: &[u64], deadline: Deadline) -> Result<u64, DeadlineExceeded> {
///     let mut sum = 0;
///     for part in numbers.chunks(1_000) {
///         deadline.check()?;
///         sum += part.iter().sum::<u64>();
///     }
///     Ok(sum)
/// }
///
/// assert_eq!(sum(&[1, 2, 3], Deadline::within(Duration::from_secs(5))), Ok(6));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Deadline(Nanos);

/// The deadline passed before there was an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("deadline exceeded")]
pub struct DeadlineExceeded;

impl Deadline {
    /// No deadline.
    pub const NEVER: Self = Self(Nanos::MAX);

    /// Creates a deadline at this point in time.
    pub const fn at(time: Nanos) -> Self {
        Self(time)
    }

    /// Creates a deadline `limit` after `now`.
    pub const fn within_at(now: Nanos, limit: Duration) -> Self {
        Self(now.saturating_add(limit))
    }

    /// Returns the earlier of two deadlines.
    #[must_use]
    pub fn earlier(self, other: Self) -> Self {
        self.min(other)
    }

    /// Returns the time left at `now`.
    pub const fn remaining_at(self, now: Nanos) -> Duration {
        self.0.saturating_duration_since(now)
    }

    /// Returns the time left at `now`, or an error if there is none.
    ///
    /// # Errors
    ///
    /// Returns [`DeadlineExceeded`] at the deadline and later.
    pub fn check_at(self, now: Nanos) -> Result<Duration, DeadlineExceeded> {
        if self.is_set() && now >= self.0 {
            return Err(DeadlineExceeded);
        }
        Ok(self.remaining_at(now))
    }

    pub(crate) fn is_set(self) -> bool {
        self != Self::NEVER
    }

    /// Awaits `future`, which starts at `now`, until the deadline. Pinned by the caller, it is stored only
    /// once.
    ///
    /// Does not poll the future if the deadline has passed. Creates a timer only if the future is
    /// not ready at once.
    pub(crate) async fn limit_at<F: Future>(
        self,
        now: Nanos,
        clock: &impl ReadClock,
        sleep: &impl Sleep,
        mut future: Pin<&mut F>,
    ) -> Result<F::Output, DeadlineExceeded> {
        if !self.is_set() {
            return Ok(future.await);
        }
        self.check_at(now)?;
        let first = poll_fn(|context| Poll::Ready(future.as_mut().poll(context))).await;
        if let Poll::Ready(output) = first {
            return Ok(output);
        }
        // Read the clock again: the first poll may have taken long.
        let mut timer = pin!(sleep.sleep(self.check_at(clock.now())?));
        poll_fn(|context| {
            if let Poll::Ready(output) = future.as_mut().poll(context) {
                return Poll::Ready(Ok(output));
            }
            timer.as_mut().poll(context).map(|()| Err(DeadlineExceeded))
        })
        .await
    }
}

#[cfg(feature = "std")]
impl Deadline {
    /// Creates a deadline `limit` from now.
    pub fn within(limit: Duration) -> Self {
        Self::within_at(SystemClock.now(), limit)
    }

    /// Returns the time left.
    pub fn remaining(self) -> Duration {
        self.remaining_at(SystemClock.now())
    }

    /// Returns the time left, or an error if there is none.
    ///
    /// # Errors
    ///
    /// Returns [`DeadlineExceeded`] at the deadline and later.
    pub fn check(self) -> Result<Duration, DeadlineExceeded> {
        self.check_at(SystemClock.now())
    }
}

/// Returns [`Deadline::NEVER`].
impl Default for Deadline {
    fn default() -> Self {
        Self::NEVER
    }
}
