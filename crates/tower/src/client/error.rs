//! The errors of the client layers.

use std::error::Error;
use std::time::Duration;
use std::{fmt, io};

use http::{Response, StatusCode};
use thiserror::Error;
use tower::BoxError;
#[cfg(feature = "balance")]
use voussoir_balance::NoBackend;
use voussoir_breaker::{
    AttemptError, BulkheadError, CircuitOpen, DeadlineExceeded, RateLimited, StopReason,
};
use voussoir_core::duration;

use crate::grpc;

/// The error of a request through the client layers of this crate.
///
/// All client layers have this error. If you stack them, the cause is that of the innermost layer that
/// refused the request.
///
/// It prints the error of the client, and its [`source`](Error::source) is the source of that error. So a report of the
/// whole chain names each cause once. For a gRPC call that a layer has ended, the source is a `tonic::Status`.
#[derive(Debug)]
#[non_exhaustive]
pub struct RequestError {
    /// The reason why the request failed.
    pub cause: FailureCause,
    /// The number of attempts that a retry made. It is 1 without retries.
    pub attempts: u32,
    /// The reason why no other attempt followed.
    pub stop: StopReason,
    /// The wait that the policy knows of.
    pub(crate) retry_after: Option<Duration>,
    /// tonic takes the code of a failed call from the first `tonic::Status` in the chain of sources.
    pub(crate) grpc_status: Option<BoxError>,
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
    #[cfg(feature = "balance")]
    #[error(transparent)]
    NoBackend(#[from] NoBackend),
    /// The request was sent and failed, or the client could not send it.
    #[error(transparent)]
    Inner(BoxError),
}

impl RequestError {
    /// Creates the error for a request that was tried once.
    pub(crate) fn new(cause: impl Into<FailureCause>) -> Self {
        Self {
            cause: cause.into(),
            attempts: 1,
            stop: StopReason::NoRetries,
            retry_after: None,
            grpc_status: None,
        }
    }

    /// Converts the error of an inner service. An error of another client layer stays as it is.
    pub(crate) fn from_inner(error: impl Into<BoxError>) -> Self {
        match error.into().downcast::<Self>() {
            Ok(error) => *error,
            Err(error) => Self::new(FailureCause::Inner(error)),
        }
    }

    /// Returns how long to wait before the next request, if a layer or the server has said so.
    pub fn retry_after(&self) -> Option<Duration> {
        let of_cause = match &self.cause {
            FailureCause::Open(open) => open.retry_after(),
            FailureCause::RateLimited(limited) => limited.retry_after(),
            #[cfg(feature = "balance")]
            FailureCause::NoBackend(none) => none.retry_after(),
            _ => None,
        };

        of_cause.max(self.retry_after)
    }

    /// Returns the error of the client if it has this type, for example `reqwest::Error`.
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        match &self.cause {
            FailureCause::Inner(error) => error.downcast_ref(),
            _ => None,
        }
    }

    /// Adds the status that a gRPC client should see.
    pub(crate) fn for_client(self, is_grpc: bool) -> Self {
        Self { grpc_status: is_grpc.then(|| self.to_status()).flatten(), ..self }
    }

    #[cfg(feature = "tonic")]
    fn to_status(&self) -> Option<BoxError> {
        use tonic::{Code, Status, TimeoutExpired};

        let code = match &self.cause {
            FailureCause::TimedOut(_) => Code::DeadlineExceeded,
            FailureCause::Inner(error) => {
                let mut chain = std::iter::successors(error.source(), |&error| error.source());

                if let Some(status) = error.downcast_ref::<Status>() {
                    return Some(status.clone().into());
                } else if let Some(response) = error.downcast_ref::<DiscardedResponse>() {
                    response.grpc_status.map_or(Code::Unavailable, |code| code.cast_signed().into())
                } else if chain.any(<dyn Error>::is::<TimeoutExpired>) {
                    // The timer of the channel races with ours, and tonic would report it as `CANCELLED`.
                    Code::DeadlineExceeded
                } else {
                    // tonic knows the codes of its own errors.
                    return None;
                }
            }
            _ => Code::Unavailable,
        };

        let message = self.to_string();
        let details =
            self.retry_after().map(|wait| grpc::encode_details(code as u32, &message, wait));
        Some(Status::with_details(code, message, details.unwrap_or_default().into()).into())
    }

    #[cfg(not(feature = "tonic"))]
    #[allow(clippy::unused_self, reason = "the same signature as with the feature")]
    fn to_status(&self) -> Option<BoxError> {
        None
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
        let Self { cause, attempts, stop, .. } = self;
        match stop {
            StopReason::NoRetries => cause.fmt(f),
            _ => write!(f, "{cause} (attempt {attempts}, {stop})"),
        }
    }
}

impl Error for RequestError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match &self.grpc_status {
            Some(status) => Some(&**status),
            None => self.cause.source(),
        }
    }
}

/// The status of a failed response that was dropped for a retry that the policy then rejected.
#[derive(Debug, Error)]
pub(crate) struct DiscardedResponse {
    status: StatusCode,
    grpc_status: Option<u32>,
}

impl DiscardedResponse {
    pub(crate) fn new<B>(response: &Response<B>) -> Self {
        Self { status: response.status(), grpc_status: grpc::status(response.headers()) }
    }
}

impl fmt::Display for DiscardedResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.grpc_status {
            Some(code) => write!(f, "the server answered with gRPC status {code}"),
            None => write!(f, "the server answered with status {}", self.status),
        }
    }
}

/// The error of a [response body](crate::TrackedBody) that was interrupted or stalled.
///
/// Its [`source`](Error::source) is the error of the client. After a [timeout](crate::PolicyLayer::body_timeout), it is
/// an [`io::Error`] of the kind `TimedOut`, so that `reqwest::Error::is_timeout` recognizes it.
#[derive(Debug, Error)]
pub struct BodyError {
    source: BoxError,
    /// The `body_timeout`, if it has ended the body.
    timeout: Option<Duration>,
}

impl BodyError {
    pub(crate) fn timed_out(limit: Duration) -> Self {
        let message = format!("no data for {}", duration::text(limit));
        Self {
            source: io::Error::new(io::ErrorKind::TimedOut, message).into(),
            timeout: Some(limit),
        }
    }

    /// Converts the error of an inner body. An error of another client layer stays as it is.
    pub(crate) fn from_inner(error: impl Into<BoxError>) -> Self {
        match error.into().downcast::<Self>() {
            Ok(error) => *error,
            Err(source) => Self { source, timeout: None },
        }
    }

    /// Returns whether the [`body_timeout`](crate::PolicyLayer::body_timeout) has ended the body.
    pub const fn is_timeout(&self) -> bool {
        self.timeout.is_some()
    }
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("failed to read the response body")?;
        match self.timeout {
            Some(limit) => write!(f, ": body_timeout of {}", duration::text(limit)),
            None => Ok(()),
        }
    }
}
