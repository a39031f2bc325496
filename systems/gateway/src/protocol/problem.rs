//! The gateway's own error responses, as problem details (RFC 9457). Their `type` field names the
//! kind of error.

use bytes::Bytes;
use http::header::{RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderValue, Response, StatusCode};
use thiserror::Error;
use voussoir::balance::NoBackend;
use voussoir::breaker::AttemptError;
use voussoir::tower::RequestError;

/// The reason why the gateway answers a request with an error of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub(crate) enum Problem {
    #[error("{0}")]
    BadRequest(&'static str),
    #[error("The client sent the body of the request too slowly.")]
    RequestTimeout,
    #[error("{0}")]
    Unauthorized(&'static str),
    #[error("The key or token is valid, but lacks a scope for this request.")]
    Forbidden,
    #[error("This address has tried too many wrong API keys. See Retry-After.")]
    Guessing { seconds: u64 },
    #[error("The gateway cannot get the keys of the identity provider.")]
    NoKeys,
    #[error("The client has sent too many requests. See Retry-After.")]
    RateLimited,
    #[error("The body of the request is too large.")]
    TooLarge,
    #[error("The headers of the request are too large.")]
    HeadTooLarge,
    #[error("The path of the request is too long.")]
    PathTooLong,
    #[error("This address has too many running requests.")]
    TooManyAtOnce,
    #[error("Memory for transcoding is scarce, and this address has more than its share.")]
    TooManyBytes,
    #[error("The gateway cannot read the body from its temporary file: {0}.")]
    DiskFailed(std::io::ErrorKind),
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("This gateway has no route for the request.")]
    NoRoute,
    #[error("This path does not support the request's method. See the Allow header.")]
    WrongMethod,
    #[error("The request has passed too many gateways. An upstream probably leads back to one.")]
    Loop,
    #[error("There are too many requests at the moment. Try again later.")]
    Overloaded,
    #[error("Too many requests of this route have failed. Try again later.")]
    BreakerOpen,
    #[error("The gateway is configured to let some requests fail.")]
    InjectedFault,
    #[error("No upstream is registered, or all are draining.")]
    NoUpstream,
    #[error("Cannot connect to an upstream. The request was not sent.")]
    ConnectFailed,
    #[error("The upstream did not accept a connection in time. The request was not sent.")]
    ConnectTimeout,
    #[error(
        "The upstream closed the connection or sent an invalid response. \
         It may have processed the request."
    )]
    BadResponse,
    #[error("The upstream did not respond in time. It may have processed the request.")]
    ResponseTimeout,
    /// A retry was not sent, because the request had already timed out at the same upstream. The
    /// client sees a `ResponseTimeout`.
    #[error("{}", Self::ResponseTimeout)]
    AlreadyTimedOut,
    #[error("The upstream refused the request and has not processed it.")]
    Unprocessed,
}

impl Problem {
    /// Returns the name for logs and metrics, and the status of the response.
    fn kind(self) -> (&'static str, StatusCode) {
        match self {
            Self::BadRequest(_) => ("bad-request", StatusCode::BAD_REQUEST),
            Self::RequestTimeout => ("request-timeout", StatusCode::REQUEST_TIMEOUT),
            Self::Unauthorized(_) => ("unauthorized", StatusCode::UNAUTHORIZED),
            Self::Forbidden => ("forbidden", StatusCode::FORBIDDEN),
            Self::Guessing { .. } => ("guessing", StatusCode::TOO_MANY_REQUESTS),
            Self::NoKeys => ("no-keys", StatusCode::SERVICE_UNAVAILABLE),
            Self::RateLimited => ("rate-limited", StatusCode::TOO_MANY_REQUESTS),
            Self::TooLarge => ("too-large", StatusCode::PAYLOAD_TOO_LARGE),
            Self::HeadTooLarge => ("head-too-large", StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE),
            Self::PathTooLong => ("path-too-long", StatusCode::URI_TOO_LONG),
            Self::TooManyAtOnce => ("too-many-at-once", StatusCode::TOO_MANY_REQUESTS),
            Self::TooManyBytes => ("too-many-bytes", StatusCode::TOO_MANY_REQUESTS),
            Self::DiskFailed(_) => ("disk-failed", StatusCode::INSUFFICIENT_STORAGE),
            Self::Unsupported(_) => ("unsupported", StatusCode::NOT_IMPLEMENTED),
            Self::NoRoute => ("no-route", StatusCode::NOT_FOUND),
            Self::WrongMethod => ("wrong-method", StatusCode::METHOD_NOT_ALLOWED),
            Self::Loop => ("loop-detected", StatusCode::LOOP_DETECTED),
            Self::Overloaded => ("overloaded", StatusCode::SERVICE_UNAVAILABLE),
            Self::BreakerOpen => ("breaker-open", StatusCode::SERVICE_UNAVAILABLE),
            Self::Unprocessed => ("unprocessed", StatusCode::SERVICE_UNAVAILABLE),
            Self::InjectedFault => ("injected-fault", StatusCode::SERVICE_UNAVAILABLE),
            Self::NoUpstream => ("no-upstream", StatusCode::SERVICE_UNAVAILABLE),
            Self::ConnectFailed => ("connect-failed", StatusCode::BAD_GATEWAY),
            Self::ConnectTimeout => ("connect-timeout", StatusCode::GATEWAY_TIMEOUT),
            Self::BadResponse => ("bad-response", StatusCode::BAD_GATEWAY),
            Self::ResponseTimeout | Self::AlreadyTimedOut => {
                ("response-timeout", StatusCode::GATEWAY_TIMEOUT)
            }
        }
    }

    /// Returns whether the gateway could not read, buffer, or accept the client's request, so that
    /// the upstream is not to blame for the failed attempt.
    pub(crate) fn is_client_side(self) -> bool {
        matches!(self, Self::BadRequest(_) | Self::RequestTimeout | Self::TooLarge)
            || matches!(self, Self::TooManyBytes | Self::Overloaded | Self::DiskFailed(_))
    }

    /// Returns the name for logs and metrics.
    pub(crate) fn name(self) -> &'static str {
        self.kind().0
    }

    pub(crate) fn status(self) -> StatusCode {
        self.kind().1
    }

    /// Creates the response.
    pub(crate) fn response(self) -> Response<Bytes> {
        let (name, status) = self.kind();
        let detail = self.to_string();
        let kind = match self {
            // This problem type is registered by draft-ietf-httpapi-ratelimit-headers-11.
            Self::RateLimited => "https://iana.org/assignments/http-problem-types#quota-exceeded",
            _ => &format!("urn:voussoir:gateway:{name}"),
        };

        let mut response =
            common::Problem { status, kind: kind.to_owned(), detail, headers: Vec::new() }
                .response();

        if let Self::Guessing { seconds } = self {
            response.headers_mut().insert(RETRY_AFTER, seconds.into());
        }
        // With status 429 or 503, suggest a retry after one second by default. For `RateLimited`,
        // the rate limiter sets `Retry-After` itself.
        if matches!(status.as_u16(), 429 | 503) && self != Self::RateLimited {
            response.headers_mut().entry(RETRY_AFTER).or_insert(1.into());
        }
        if status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Bearer, ApiKey");
            response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
        }

        response
    }
}

/// The error that a route's middleware sees when an attempt gets no response from its upstream.
#[derive(Clone, Copy, Debug, Error)]
#[error("{problem}")]
pub(crate) struct NoResponse {
    pub(crate) problem: Problem,
    /// Whether the cause may be a dead pooled connection rather than the upstream itself.
    pub(crate) is_stale: bool,
}

/// Converts an error from a route's middleware into the problem that the client sees.
impl From<RequestError> for Problem {
    fn from(error: RequestError) -> Self {
        match &error.cause {
            AttemptError::TimedOut(_) => Self::ResponseTimeout,
            AttemptError::Open(_) => Self::BreakerOpen,
            AttemptError::Inner(cause) if cause.is::<NoBackend>() => Self::NoUpstream,
            AttemptError::Inner(cause) => {
                cause.downcast_ref().map_or(Self::BadResponse, |it: &NoResponse| it.problem)
            }
            _ => Self::Overloaded,
        }
    }
}
