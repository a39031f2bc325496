//! Passes the outcome of a response body to the circuit breaker, even if nobody reads the body.
//!
//! A body that is still running after `LONG_BODY` counts as a success, but can only report that
//! when it is polled. If callers do not read their responses, for example because of backpressure,
//! the breaker would see nothing but the failures of other requests. So a background task reports
//! the success instead. A task for every response would be expensive, so we only spawn one while
//! the breaker needs a success to close or to stay closed.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};
use voussoir_breaker::{Outcome, Permit};

use crate::client::classify::Classify;
use crate::client::progress::AttemptProgress;
use crate::client::report::{LONG_BODY, Recipient, Report};

/// Returns the report for an attempt whose response headers have just arrived. `can_stall` is
/// whether its body has a timeout.
pub(super) fn follow_body(
    permit: Permit,
    can_stall: bool,
    attempt: Arc<AttemptProgress>,
    classifier: Arc<dyn Classify>,
) -> Box<Report> {
    let is_success_awaited = permit.is_success_awaited();
    let permit = BodyPermit { permit, can_stall };

    let mut report = if is_success_awaited {
        let shared = Shared { permit: Some(permit), queue: VecDeque::new(), has_outcome: false };
        let shared = Arc::new(Mutex::new(shared));
        tokio::spawn(report_success_at(Instant::now() + LONG_BODY, Arc::downgrade(&shared)));
        Report::new(Some(attempt), classifier, None, shared)
    } else {
        Report::new(Some(attempt), classifier, None, permit)
    };

    report.on_headers();
    report
}

/// The circuit breaker's permit for an attempt whose response body has not ended yet.
struct BodyPermit {
    permit: Permit,
    can_stall: bool,
}

impl Recipient for BodyPermit {
    // From a stalled body until the next success, a body with a timeout must deliver data or end to
    // count as a success. Otherwise, each could count as a success before it times out, and keep
    // the breaker closed.
    fn trusts_silent_body(&self) -> bool {
        !(self.can_stall && self.permit.has_stalled())
    }

    fn report(&mut self, outcome: Outcome, _: Duration) {
        self.permit.report(outcome);
    }
}

/// A circuit breaker's permit, shared by the response body and by the background task that reports
/// a success if nobody reads the body.
struct Shared {
    /// `None` while the body or the task is reporting. A report can call the breaker's observer, so
    /// the permit is taken out and used without the lock.
    permit: Option<BodyPermit>,
    /// The outcomes that the holder of the permit has yet to report.
    queue: VecDeque<Outcome>,
    has_outcome: bool,
}

async fn report_success_at(time: Instant, shared: Weak<Mutex<Shared>>) {
    sleep_until(time).await;

    if let Some(mut shared) = shared.upgrade().filter(Recipient::trusts_silent_body) {
        shared.report(Outcome::Success, Duration::ZERO);
    }
}

impl Recipient for Arc<Mutex<Shared>> {
    fn trusts_silent_body(&self) -> bool {
        self.lock().permit.as_ref().is_some_and(BodyPermit::trusts_silent_body)
    }

    fn report(&mut self, outcome: Outcome, latency: Duration) {
        let mut shared = self.lock();
        // A success counts only once, and never after a failure.
        if outcome == Outcome::Success && shared.has_outcome {
            return;
        }

        shared.has_outcome = true;
        shared.queue.push_back(outcome);

        let Some(mut permit) = shared.permit.take() else { return };
        while let Some(outcome) = shared.queue.pop_front() {
            MutexGuard::unlocked(&mut shared, || permit.report(outcome, latency));
        }
        shared.permit = Some(permit);
    }
}
