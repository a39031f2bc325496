//! What the policy, the request body, and the balancer know about one request. They share it, so that all of them
//! draw the same conclusion from a failure.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use voussoir_balance::BackendStatus;
use voussoir_breaker::{Deadline, Outcome};

/// The facts that all attempts of a request share.
#[derive(Default)]
pub(crate) struct RequestProgress {
    /// The deadline of the client.
    pub(crate) deadline: Option<Deadline>,
    pub(crate) upload: Mutex<Upload>,
    /// The ids of the backends that attempts have used.
    pub(crate) tried: Mutex<Vec<String>>,
}

/// The state of the request body.
#[derive(Default)]
pub(crate) struct Upload {
    pub(crate) last_part: Option<Instant>,
    /// Whether the server lacks data because the body is not ready or has failed.
    pub(crate) is_stalled: bool,
}

/// Returns the state of all backends of a balancer.
pub(crate) type Backends = Arc<dyn Fn() -> Vec<BackendStatus> + Send + Sync>;

/// The facts about one attempt. A policy passes them to the balancer in the extensions of the request.
pub(crate) struct AttemptProgress {
    pub(crate) request: Arc<RequestProgress>,
    start: Instant,
    /// Whether the deadline of the client leaves the server less time than the policy does.
    is_hurried: bool,
    /// Set by the policy before it drops an attempt that has timed out.
    pub(crate) outcome: OnceLock<Outcome>,
    /// The id of the backend, and its balancer.
    pub(crate) backend: OnceLock<(String, Backends)>,
}

impl AttemptProgress {
    pub(crate) fn start(request: Arc<RequestProgress>, is_hurried: bool) -> Arc<Self> {
        Arc::new(Self {
            request,
            start: Instant::now(),
            is_hurried,
            outcome: OnceLock::new(),
            backend: OnceLock::new(),
        })
    }

    /// Returns how long the server has had the whole request, or the last part of it.
    pub(crate) fn response_time(&self) -> Duration {
        let last_part = self.request.upload.lock().last_part;
        last_part.map_or(self.start, |last_part| last_part.max(self.start)).elapsed()
    }

    /// Returns the outcome that counts for the server. A failure that the client may have caused does not.
    pub(crate) fn judge(&self, outcome: Outcome) -> Outcome {
        let is_late =
            || self.request.deadline.as_ref().is_some_and(|deadline| deadline.check().is_err());
        match outcome {
            Outcome::Success | Outcome::Refused | Outcome::Ignored => outcome,
            _ if self.request.upload.lock().is_stalled => Outcome::Ignored,
            Outcome::TimedOut if self.is_hurried => Outcome::Abandoned,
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
