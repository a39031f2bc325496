use std::error::Error;
use std::time::{Duration, SystemTime};
use std::{io, iter};

use http::header::RETRY_AFTER;
use http::{HeaderMap, StatusCode};
use tower::load_shed::error::Overloaded;
use tower::timeout::error::Elapsed;
use voussoir_breaker::ErrorClass;

use crate::client::error::{FailureCause, RequestError};
use crate::grpc::{self, code};

/// Decides which responses and errors are failures, for circuit breakers, retries, and load
/// balancers.
///
/// The layers use [`DefaultClassifier`]. To change a part of it, call it for the rest:
///
/// ```
/// use std::error::Error;
/// use http::{HeaderMap, StatusCode};
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::breaker::ErrorClass;
/// use voussoir::tower::{Classify, DefaultClassifier};
///
/// /// Also repeats requests that got a 404, because new data arrives late.
/// struct LateData;
///
/// impl Classify for LateData {
///     fn response(&self, status: StatusCode, headers: &HeaderMap) -> Option<ErrorClass> {
///         match status {
///             StatusCode::NOT_FOUND => Some(ErrorClass::Transient),
///             _ => DefaultClassifier.response(status, headers),
///         }
///     }
///
///     fn error(&self, error: &(dyn Error + 'static)) -> ErrorClass {
///         DefaultClassifier.error(error)
///     }
/// }
/// ```
pub trait Classify: Send + Sync + 'static {
    /// Returns the class of a response that is a failure, or `None` for a success.
    ///
    /// If a successful response has trailers, the method also gets these, with status 200.
    fn response(&self, status: StatusCode, headers: &HeaderMap) -> Option<ErrorClass>;

    /// Returns the class of an error.
    fn error(&self, error: &(dyn Error + 'static)) -> ErrorClass;
}

/// The usual meaning of HTTP and gRPC responses.
///
/// | Response or error | Class |
/// |---|---|
/// | 429, 503 with `Retry-After`, `RESOURCE_EXHAUSTED`, `UNAVAILABLE` with `RetryInfo` | [`Refused`](ErrorClass::Refused) |
/// | 408, 504, `DEADLINE_EXCEEDED` | [`TimedOut`](ErrorClass::TimedOut) |
/// | other 5xx, other `UNAVAILABLE`, `INTERNAL`, `UNKNOWN`, `DATA_LOSS`, `ABORTED`, broken connections | [`Transient`](ErrorClass::Transient) |
/// | refused connections, and with reqwest all errors before there is a connection | [`Unsent`](ErrorClass::Unsent) |
/// | requests that hyper or reqwest cannot send, endless redirects | [`Permanent`](ErrorClass::Permanent) |
/// | everything else, including 404 and 501 | success: the server works |
#[derive(Clone, Copy, Debug, Default)]
pub struct DefaultClassifier;

impl Classify for DefaultClassifier {
    fn response(&self, status: StatusCode, headers: &HeaderMap) -> Option<ErrorClass> {
        match status {
            StatusCode::OK => grpc_class(headers),
            StatusCode::TOO_MANY_REQUESTS => {
                Some(ErrorClass::Refused { retry_after: retry_after(headers) })
            }
            StatusCode::SERVICE_UNAVAILABLE if headers.contains_key(RETRY_AFTER) => {
                Some(ErrorClass::Refused { retry_after: retry_after(headers) })
            }
            StatusCode::REQUEST_TIMEOUT | StatusCode::GATEWAY_TIMEOUT => Some(ErrorClass::TimedOut),
            StatusCode::NOT_IMPLEMENTED | StatusCode::HTTP_VERSION_NOT_SUPPORTED => None,
            _ => status.is_server_error().then_some(ErrorClass::Transient),
        }
    }

    fn error(&self, error: &(dyn Error + 'static)) -> ErrorClass {
        let mut causes = iter::successors(Some(error), |&error| error.source());
        causes.find_map(known_error).unwrap_or(ErrorClass::Transient)
    }
}

/// Returns the class of the gRPC status in the headers or the trailers of a response.
fn grpc_class(headers: &HeaderMap) -> Option<ErrorClass> {
    Some(match grpc::status(headers)? {
        code::RESOURCE_EXHAUSTED => ErrorClass::Refused { retry_after: grpc::retry_delay(headers) },
        code::DEADLINE_EXCEEDED => ErrorClass::TimedOut,
        code::UNAVAILABLE => match grpc::retry_delay(headers) {
            Some(delay) => ErrorClass::Refused { retry_after: Some(delay) },
            None => ErrorClass::Transient,
        },
        code::INTERNAL | code::UNKNOWN | code::DATA_LOSS | code::ABORTED => ErrorClass::Transient,
        _ => return None,
    })
}

/// Returns the class of an error of this crate, of tower, of reqwest, or of the operating system.
fn known_error(error: &(dyn Error + 'static)) -> Option<ErrorClass> {
    if let Some(error) = error.downcast_ref::<RequestError>() {
        return match &error.cause {
            FailureCause::TimedOut(_) => Some(ErrorClass::TimedOut),
            FailureCause::Inner(error) => Some(DefaultClassifier.error(&**error)),
            _ => Some(ErrorClass::Refused { retry_after: error.retry_after() }),
        };
    }
    if error.is::<Overloaded>() {
        return Some(ErrorClass::Refused { retry_after: None });
    }
    if error.is::<Elapsed>() {
        return Some(ErrorClass::TimedOut);
    }
    #[cfg(feature = "reqwest")]
    if let Some(error) = error.downcast_ref::<reqwest::Error>() {
        if error.is_builder() || error.is_redirect() {
            return Some(ErrorClass::Permanent);
        }
        if error.is_connect() {
            return Some(ErrorClass::Unsent);
        }
        if error.is_timeout() {
            return Some(ErrorClass::TimedOut);
        }
    }
    // The client of hyper-util cannot send this request, for example its HTTP version. Only its message says so.
    if error.to_string().starts_with("client error (User") {
        return Some(ErrorClass::Permanent);
    }
    match error.downcast_ref::<io::Error>()?.kind() {
        io::ErrorKind::ConnectionRefused
        | io::ErrorKind::HostUnreachable
        | io::ErrorKind::NetworkUnreachable => Some(ErrorClass::Unsent),
        io::ErrorKind::TimedOut => Some(ErrorClass::TimedOut),
        _ => None,
    }
}

/// Returns the time in the header `Retry-After`, which is a number of seconds or a date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        // A number that is too large must not let the client come back early.
        return Some(Duration::from_secs(text.parse().unwrap_or(u64::MAX)));
    }
    let date = httpdate::parse_http_date(text).ok()?;
    Some(date.duration_since(SystemTime::now()).unwrap_or_default())
}
