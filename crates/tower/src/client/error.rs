use std::error::Error;
use std::fmt;
use std::time::Duration;

use thiserror::Error;
use tower::BoxError;
use voussoir_balance::NoBackend;
use voussoir_breaker::{
    AttemptError, BulkheadError, CircuitOpen, DeadlineExceeded, RateLimited, StopReason,
};

/// The error of a request through the client layers of this crate.
///
/// All client layers have this error. If you stack them, the cause is that of the innermost layer that
/// refused the request.
#[derive(Debug)]
#[non_exhaustive]
pub struct RequestError {
    /// The reason why the request failed.
    pub cause: FailureCause,
    /// The number of attempts that a retry made. It is 1 without retries.
    pub attempts: u32,
    /// The reason why no other attempt followed.
    pub stop: StopReason,
}

/// The reason of a [`RequestError`].
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum FailureCause {
    /// There was no response in time.
    #[error(transparent)]
    TimedOut(#[from] DeadlineExceeded),
    /// The circuit breaker refused the request.
    #[error(transparent)]
    Open(#[from] CircuitOpen),
    /// The bulkhead refused the request.
    #[error(transparent)]
    Full(#[from] BulkheadError),
    /// The rate limit of the policy did not allow the request in time.
    #[error(transparent)]
    RateLimited(#[from] RateLimited),
    /// The load balancer has no backend for the request.
    #[error(transparent)]
    NoBackend(#[from] NoBackend),
    /// The request was sent and failed, or the client could not send it.
    #[error(transparent)]
    Inner(BoxError),
}

impl RequestError {
    /// Creates the error for a request that was tried once.
    pub(crate) fn new(cause: impl Into<FailureCause>) -> Self {
        Self { cause: cause.into(), attempts: 1, stop: StopReason::NoRetries }
    }

    /// Converts the error of an inner service. An error of another client layer stays as it is.
    pub(crate) fn from_inner(error: impl Into<BoxError>) -> Self {
        match error.into().downcast::<Self>() {
            Ok(error) => *error,
            Err(error) => Self::new(FailureCause::Inner(error)),
        }
    }

    /// Returns how long to wait before the next request, if a layer refused this one and knows.
    pub fn retry_after(&self) -> Option<Duration> {
        match &self.cause {
            FailureCause::Open(open) => open.retry_after(),
            FailureCause::RateLimited(limited) => limited.retry_after(),
            FailureCause::NoBackend(none) => none.retry_after(),
            _ => None,
        }
    }

    /// Returns the error of the client if it has this type, for example `reqwest::Error`.
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        match &self.cause {
            FailureCause::Inner(error) => error.downcast_ref(),
            _ => None,
        }
    }
}

impl FailureCause {
    /// Converts the cause of an attempt that was refused or timed out.
    pub(crate) fn of_refusal<E>(error: &AttemptError<E>) -> Self {
        match error {
            AttemptError::TimedOut(exceeded) => (*exceeded).into(),
            AttemptError::Open(open) => (*open).into(),
            AttemptError::Full(full) => (*full).into(),
            AttemptError::RateLimited(limited) => (*limited).into(),
            _ => Self::Inner("request failed".into()),
        }
    }
}

impl fmt::Display for RequestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cause, attempts, stop } = self;
        match stop {
            StopReason::NoRetries => cause.fmt(f),
            _ => write!(f, "{cause} (attempt {attempts}, {stop})"),
        }
    }
}

impl Error for RequestError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.cause.source()
    }
}
