//! The end of a call that a circuit breaker or a bulkhead has admitted.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, thread};

use voussoir_core::{Nanos, Outcome};

/// The permission of a circuit breaker or a bulkhead to make one call.
///
/// Keep it while the call runs. It borrows nothing, so you can move it into a task or a response body.
///
/// A circuit breaker needs the outcome. If you drop the permit without one, the call counts as
/// [`Abandoned`](Outcome::Abandoned), and during a panic as a failure. A bulkhead needs no outcome.
#[must_use = "dropping a permit ends the call"]
pub struct Permit {
    issuer: Arc<dyn Issuer>,
    admission: Admission,
    is_reported: bool,
}

/// A circuit breaker or a bulkhead.
pub(crate) trait Issuer: Send + Sync {
    /// Counts an outcome. By default, the response time is the time since the admission.
    fn record(&self, _: Admission, _: Outcome, _response_time: Option<Duration>) {}

    /// Ends the call.
    fn release(&self) {}
}

/// When a circuit breaker admitted a call.
#[derive(Clone, Copy, Default)]
pub(crate) struct Admission {
    pub(crate) time: Nanos,
    pub(crate) generation: u64,
}

impl Permit {
    pub(crate) fn new(issuer: Arc<impl Issuer + 'static>, admission: Admission) -> Self {
        Self { issuer, admission, is_reported: false }
    }

    /// Ends the call as successful.
    pub fn success(self) {
        self.finish(Outcome::Success);
    }

    /// Ends the call as failed.
    pub fn failure(self) {
        self.finish(Outcome::Failure);
    }

    /// Ends the call without judging the service.
    pub fn ignore(self) {
        self.finish(Outcome::Ignored);
    }

    /// Ends the call with an outcome.
    pub fn finish(mut self, outcome: Outcome) {
        self.record(outcome, None);
    }

    /// Reports an outcome while the call continues, for example that of a long stream.
    ///
    /// `response_time` is the time that the service took to begin its answer. Each report counts as a call.
    /// Dropping the permit afterwards reports nothing.
    pub fn report(&mut self, outcome: Outcome, response_time: Duration) {
        self.record(outcome, Some(response_time));
    }

    fn record(&mut self, outcome: Outcome, response_time: Option<Duration>) {
        self.is_reported = true;
        self.issuer.record(self.admission, outcome, response_time);
    }
}

/// Returns the outcome of a call that is being dropped.
pub(crate) fn outcome_of_drop() -> Outcome {
    if thread::panicking() { Outcome::Failure } else { Outcome::Abandoned }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if !self.is_reported {
            self.record(outcome_of_drop(), None);
        }
        self.issuer.release();
    }
}

impl fmt::Debug for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Permit").finish_non_exhaustive()
    }
}
