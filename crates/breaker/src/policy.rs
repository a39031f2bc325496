mod attempt;
pub(crate) mod builder;
mod call;

use alloc::sync::Arc;
use core::time::Duration;

use voussoir_core::SystemClock;

use crate::breaker::CircuitBreaker;
use crate::bulkhead::Bulkhead;
use crate::deadline::Deadline;
use crate::hedge::Hedge;
use crate::retry::Retry;

/// Calls a callee with a deadline, retries, a circuit breaker, and other parts, in the right order.
///
/// ```
/// use std::time::Duration;
/// use voussoir_breaker::{Backoff, Bulkhead, CircuitBreaker, Policy, Retry};
///
/// let backoff = Backoff::exponential(Duration::from_millis(50)).full_jitter();
/// let policy = Policy::builder()
///     .timeout(Duration::from_secs(5))
///     .retry(Retry::builder(backoff).max_attempts(3).idempotent().build()?)
///     .breaker(CircuitBreaker::builder().build()?)
///     .bulkhead(Bulkhead::builder(16).build()?)
///     .attempt_timeout(Duration::from_secs(2))
///     .build()?;
///
/// let answer = policy.call(std::thread::sleep, |_attempt| "42".parse::<u32>());
/// assert_eq!(answer, Ok(42));
/// # Ok::<(), voussoir_breaker::ConfigError>(())
/// ```
///
/// # Order
///
/// The order of the parts is always the same:
///
/// ```text
/// timeout → retry → hedge → circuit breaker → bulkhead → attempt timeout → call
/// ```
///
/// * The timeout includes all attempts, the delays between them, and the wait for the bulkhead.
/// * The breaker sees each attempt. It ignores an attempt that the bulkhead refused, or that was
///   cut short by the deadline of the caller. An attempt that waited for the bulkhead asks the
///   breaker again.
/// * No permit of the bulkhead is held between attempts.
/// * An attempt that the breaker refused is not retried. An attempt that the
///   bulkhead refused is.
///
/// For a default answer after all attempts failed, use [`Result::unwrap_or`].
///
/// A clone shares all parts.
#[derive(Debug)]
pub struct Policy<C = SystemClock> {
    parts: Arc<Parts<C>>,
    idempotent: bool,
    deadline: Deadline,
}

#[derive(Debug)]
struct Parts<C> {
    timeout: Option<Duration>,
    retry: Option<Arc<Retry<C>>>,
    hedge: Option<Arc<Hedge<C>>>,
    breaker: Option<Arc<CircuitBreaker<C>>>,
    bulkhead: Option<Arc<Bulkhead<C>>>,
    attempt_timeout: Option<Duration>,
    retry_refused: bool,
    clock: C,
}

impl<C> Parts<C> {
    fn none(clock: C) -> Self {
        Self {
            timeout: None,
            retry: None,
            hedge: None,
            breaker: None,
            bulkhead: None,
            attempt_timeout: None,
            retry_refused: false,
            clock,
        }
    }
}

impl<C> Policy<C> {
    fn of(parts: Parts<C>, idempotent: bool) -> Self {
        Self { parts: Arc::new(parts), idempotent, deadline: Deadline::NEVER }
    }

    /// Returns the same policy for calls on behalf of a caller that waits until `deadline`.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use voussoir_breaker::{Deadline, Policy};
    /// # let policy = Policy::builder().build()?;
    /// let deadline = Deadline::within(Duration::from_secs(1));
    /// let answer = policy.until(deadline).call(std::thread::sleep, |_attempt| Ok::<_, ()>(42));
    /// # assert_eq!(answer, Ok(42));
    /// # Ok::<(), voussoir_breaker::ConfigError>(())
    /// ```
    #[must_use]
    pub fn until(&self, deadline: Deadline) -> Self {
        Self { deadline: self.deadline.earlier(deadline), ..self.clone() }
    }

    /// Returns the same policy for calls that may be made twice, or that may not.
    ///
    /// Only idempotent calls are hedged, and retried after any error.
    #[must_use]
    pub fn idempotent(&self, idempotent: bool) -> Self {
        Self { idempotent, ..self.clone() }
    }
}

impl<C> Clone for Policy<C> {
    fn clone(&self) -> Self {
        Self { parts: Arc::clone(&self.parts), ..*self }
    }
}
