//! The facts that the policy, the request body, and the balancer share about one request, so that all of them
//! draw the same conclusion from a failure.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::{HeaderMap, Response, StatusCode};
use parking_lot::Mutex;
use tokio::time::Instant;
use tower::BoxError;
use voussoir_balance::BackendStatus;
use voussoir_breaker::{Deadline, ErrorClass, Outcome};

use crate::client::classify::Classify;
use crate::client::error::RequestError;

/// An upload that takes longer uses up a noticeable part of the timeout of its server.
const SLOW_UPLOAD: Duration = Duration::from_millis(100);

/// The facts that all attempts of a request share.
#[derive(Default)]
pub(crate) struct RequestProgress {
    /// The deadline of the client.
    pub(crate) deadline: Option<Deadline>,
    pub(crate) is_idempotent: bool,
    pub(crate) upload: Mutex<Upload>,
    /// The ids of the backends that attempts have used.
    pub(crate) tried: Mutex<Vec<String>>,
}

impl RequestProgress {
    /// Returns whether the request got status 503 and must not be repeated. Varnish also sends this status, with
    /// `Retry-After`, if a server got the request and did not answer.
    pub(crate) fn is_lost<B>(&self, failure: &Failure<B>) -> bool {
        let status = failure.result.as_ref().ok().map(Response::status);
        status == Some(StatusCode::SERVICE_UNAVAILABLE) && !self.is_idempotent
    }
}

/// The state of the request body.
#[derive(Default)]
pub(crate) struct Upload {
    pub(crate) last_part: Option<Instant>,
    /// Whether the server lacks data because the body is not ready or has failed.
    pub(crate) is_stalled: bool,
    /// Whether the body is too long to be recorded.
    pub(crate) is_long: bool,
}

/// Returns the state of all backends of a balancer.
pub(crate) type Backends = Arc<dyn Fn() -> Vec<BackendStatus> + Send + Sync>;

/// The facts about one attempt. A policy passes them to the balancer in the extensions of the request.
pub(crate) struct AttemptProgress {
    pub(crate) request: Arc<RequestProgress>,
    start: Instant,
    /// Whether the deadline of the client leaves the server less time than the policy does.
    is_hurried: bool,
    /// Set if the response or the error shows it.
    cause: OnceLock<Cause>,
    /// Set by the policy before it drops an attempt that has timed out.
    pub(crate) outcome: OnceLock<Outcome>,
    /// The id of the backend, and its balancer.
    pub(crate) backend: OnceLock<(String, Backends)>,
}

/// A failed attempt.
pub(crate) struct Failure<B> {
    pub(crate) result: Result<Response<B>, RequestError>,
    pub(crate) class: ErrorClass,
}

/// The probable cause of a failure.
enum Cause {
    Server,
    Upload,
}

impl AttemptProgress {
    pub(crate) fn start(request: Arc<RequestProgress>, is_hurried: bool) -> Arc<Self> {
        Arc::new(Self {
            request,
            start: Instant::now(),
            is_hurried,
            cause: OnceLock::new(),
            outcome: OnceLock::new(),
            backend: OnceLock::new(),
        })
    }

    /// Returns how long the server has had the whole request, or the last part of it.
    pub(crate) fn response_time(&self) -> Duration {
        let last_part = self.request.upload.lock().last_part;
        last_part.map_or(self.start, |last_part| last_part.max(self.start)).elapsed()
    }

    /// Classifies the head or the trailers of a response.
    pub(crate) fn classify_response(
        &self,
        classifier: &dyn Classify,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Option<ErrorClass> {
        let class = classifier.response(status, headers)?;
        let was_slow = self.request.upload.lock().last_part > Some(self.start + SLOW_UPLOAD);
        match (class, status) {
            (ErrorClass::TimedOut, _) if was_slow => _ = self.cause.set(Cause::Upload),
            // Servers may answer a stalled upload with 500 or 502, but not with 503 or a gRPC error.
            (ErrorClass::Transient, StatusCode::OK | StatusCode::SERVICE_UNAVAILABLE) => {
                _ = self.cause.set(Cause::Server);
            }
            _ => {}
        }
        Some(class)
    }

    /// Returns the response of a service if it is a success.
    #[allow(clippy::result_large_err, reason = "both variants can hold a response")]
    pub(crate) fn classify<B>(
        &self,
        classifier: &dyn Classify,
        result: Result<Response<B>, impl Into<BoxError>>,
    ) -> Result<Response<B>, Failure<B>> {
        let response = result.map_err(|error| self.failure(classifier, error.into()))?;
        match self.classify_response(classifier, response.status(), response.headers()) {
            None => Ok(response),
            Some(class) => Err(Failure { result: Ok(response), class }),
        }
    }

    fn failure<B>(&self, classifier: &dyn Classify, error: BoxError) -> Failure<B> {
        let class = classifier.error(&*error);
        // Servers close the connection if they reject a long upload, and their response is often lost.
        if class == ErrorClass::Transient && self.request.upload.lock().is_long {
            _ = self.cause.set(Cause::Upload);
        }
        Failure { result: Err(RequestError::from_inner(error)), class }
    }

    /// Returns the outcome that counts for the server. A failure that the client may have caused is `Abandoned`.
    pub(crate) fn judge(&self, outcome: Outcome) -> Outcome {
        let is_late =
            || self.request.deadline.as_ref().is_some_and(|deadline| deadline.check().is_err());
        match (outcome, self.cause.get()) {
            (Outcome::Success | Outcome::Refused | Outcome::Ignored, _) => outcome,
            (_, Some(Cause::Upload)) => Outcome::Abandoned,
            (_, None) if self.request.upload.lock().is_stalled => Outcome::Abandoned,
            (Outcome::TimedOut, _) if self.is_hurried => Outcome::Abandoned,
            _ if is_late() => Outcome::Abandoned,
            _ => outcome,
        }
    }

    /// Returns whether the balancer has another available backend that meets the condition.
    pub(crate) fn has_other_backend(&self, condition: impl Fn(&BackendStatus) -> bool) -> bool {
        self.backend.get().is_some_and(|(id, backends)| {
            backends().iter().any(|other| other.available && *other.id != **id && condition(other))
        })
    }
}
