use core::fmt;
use core::time::Duration;

use thiserror::Error;
use voussoir_core::Outcome;

use crate::breaker::error::CircuitOpen;
#[cfg(feature = "std")]
use crate::bulkhead::error::BulkheadError;
use crate::deadline::DeadlineExceeded;

/// The class of an error, which decides whether to try again.
///
/// Pass a function that returns the class of your errors to `call_with` of a
/// [`Retry`](crate::Retry) or `Policy`. Without it, every error is `Transient`.
///
/// | HTTP and gRPC | class |
/// |---|---|
/// | connection refused, name not found | `Unsent` |
/// | 500, 502, connection reset, `UNAVAILABLE` | `Transient` |
/// | 408, 504, `DEADLINE_EXCEEDED` | `TimedOut` |
/// | 429, 503, `RESOURCE_EXHAUSTED` | `Refused` |
/// | other 4xx, 501, `INVALID_ARGUMENT` | `Permanent` |
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorClass {
    /// The next attempt may succeed. Retried only if the call is idempotent, because the callee may
    /// have done the work.
    Transient,
    /// The callee did not answer in time. Retried only if the call is idempotent.
    TimedOut,
    /// The callee refused the call and did not do the work. Always retried.
    Refused {
        /// How long to wait, if the callee said so.
        retry_after: Option<Duration>,
    },
    /// The call never reached the callee. Always retried.
    Unsent,
    /// No attempt will succeed. Never retried.
    Permanent,
    /// The call failed with this outcome and cannot be repeated, for example because it read a
    /// stream. Never retried.
    Unrepeatable(Outcome),
}

impl ErrorClass {
    /// Returns the name for logs and labels, such as `timed_out`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Transient => "transient",
            Self::TimedOut => "timed_out",
            Self::Refused { .. } => "refused",
            Self::Unsent => "unsent",
            Self::Permanent => "permanent",
            Self::Unrepeatable(_) => "unrepeatable",
        }
    }

    /// Returns the outcome with which to end the permits of the call.
    ///
    /// A permanent error is `Ignored`: the callee works, but the request was wrong.
    pub const fn outcome(self) -> Outcome {
        match self {
            Self::Transient | Self::Unsent => Outcome::Failure,
            Self::TimedOut => Outcome::TimedOut,
            Self::Refused { .. } => Outcome::Refused,
            Self::Permanent => Outcome::Ignored,
            Self::Unrepeatable(outcome) => outcome,
        }
    }

    /// Returns whether the callee certainly did not do the work.
    pub(crate) const fn is_undone(self) -> bool {
        matches!(self, Self::Unsent | Self::Refused { .. })
    }
}

/// The reason why no other attempt follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Error)]
#[non_exhaustive]
pub enum StopReason {
    /// The policy has no retries.
    #[error("no retries")]
    NoRetries,
    /// The error is [`Permanent`](ErrorClass::Permanent).
    #[error("permanent error")]
    Permanent,
    /// The call [cannot be repeated](ErrorClass::Unrepeatable).
    #[error("not repeatable")]
    Unrepeatable,
    /// A breaker or a bulkhead refused the attempt and would refuse the next one, too.
    #[error("refused without a call")]
    Refused,
    /// The callee may have done the work, and the call is not idempotent.
    #[error("not idempotent")]
    NotIdempotent,
    /// All attempts were made.
    #[error("out of attempts")]
    MaxAttempts,
    /// The time for retries is over, or will be before the callee may be called again.
    #[error("out of time for retries")]
    MaxElapsed,
    /// The callee asked to wait for longer than `max_retry_after`.
    #[error("retry-after too long")]
    RetryAfter,
    /// The next attempt would start after the deadline.
    #[error("too close to the deadline")]
    Deadline,
    /// The retry budget is used up.
    #[error("out of retry budget")]
    Budget,
}

impl StopReason {
    /// Returns the name for logs and labels, such as `max_attempts`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoRetries => "no_retries",
            Self::Permanent => "permanent",
            Self::Unrepeatable => "unrepeatable",
            Self::Refused => "refused",
            Self::NotIdempotent => "not_idempotent",
            Self::MaxAttempts => "max_attempts",
            Self::MaxElapsed => "max_elapsed",
            Self::RetryAfter => "retry_after",
            Self::Deadline => "deadline",
            Self::Budget => "budget",
        }
    }
}

/// The reason why one attempt failed.
#[derive(Clone, Copy, Debug, PartialEq, Error)]
#[non_exhaustive]
pub enum AttemptError<E> {
    /// The deadline passed before or during the attempt.
    #[error(transparent)]
    TimedOut(#[from] DeadlineExceeded),
    /// The circuit breaker refused the attempt.
    #[error(transparent)]
    Open(#[from] CircuitOpen),
    /// The bulkhead refused the attempt.
    #[cfg(feature = "std")]
    #[error(transparent)]
    Full(#[from] BulkheadError),
    /// The attempt was made and returned this error.
    #[error("{0}")]
    Inner(#[source] E),
}

/// The error of a call through a [`Retry`](crate::Retry) or a `Policy`.
#[derive(Clone, Copy, Debug, PartialEq, Error)]
#[non_exhaustive]
pub struct CallError<E> {
    /// The reason why the last attempt failed.
    #[source]
    pub cause: AttemptError<E>,
    /// The number of attempts, including those that were refused without a call.
    pub attempts: u32,
    /// The reason why no other attempt followed.
    pub stop: StopReason,
}

impl<E> CallError<E> {
    /// Returns the error of the last attempt, if it was made and returned one.
    pub fn into_inner(self) -> Option<E> {
        match self.cause {
            AttemptError::Inner(error) => Some(error),
            _ => None,
        }
    }

    /// Returns how long to wait before the next call, if an open circuit breaker refused this one.
    pub const fn retry_after(&self) -> Option<Duration> {
        match &self.cause {
            AttemptError::Open(open) => open.retry_after(),
            _ => None,
        }
    }
}

impl<E: fmt::Display> fmt::Display for CallError<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, attempts, stop } = self;
        match stop {
            StopReason::NoRetries => cause.fmt(f),
            _ => write!(f, "{cause} (attempt {attempts}, {stop})"),
        }
    }
}
