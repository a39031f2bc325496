//! Passes the outcome of a response body to the circuit breaker, even if nobody reads the body.
//!
//! A body only notices that it has become long when it is polled. If callers hold their responses unread, or
//! backpressure stops them, a breaker would see nothing but the failures of other requests. So a task reports the
//! success in time. A task for each response would be expensive, and is only needed while the breaker misses successes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use voussoir_breaker::{Outcome, Permit};

use crate::client::classify::Classify;
use crate::client::progress::AttemptProgress;
use crate::client::report::{LONG_BODY, Recipient, Report};

/// Returns the report for an attempt whose response headers have just arrived.
pub(super) fn follow_body(
    permit: Permit,
    attempt: Arc<AttemptProgress>,
    classifier: Arc<dyn Classify>,
) -> Box<Report> {
    let mut report = if permit.is_success_awaited() {
        let shared = Arc::new(Mutex::new(SharedPermit { permit, has_outcome: false }));
        tokio::spawn(report_success_at(Instant::now() + LONG_BODY, Arc::downgrade(&shared)));
        Report::new(attempt, classifier, shared)
    } else {
        Report::new(attempt, classifier, permit)
    };

    report.on_headers();
    report
}

/// A permit to which both the body and a task report.
struct SharedPermit {
    permit: Permit,
    has_outcome: bool,
}

async fn report_success_at(time: Instant, shared: Weak<Mutex<SharedPermit>>) {
    sleep_until(time).await;

    if let Some(shared) = shared.upgrade() {
        shared.lock().report(Outcome::Success);
    }
}

impl SharedPermit {
    fn report(&mut self, outcome: Outcome) {
        // A success counts only once, and never after a failure.
        if outcome != Outcome::Success || !self.has_outcome {
            self.has_outcome = true;
            self.permit.report(outcome);
        }
    }
}

impl Recipient for Arc<Mutex<SharedPermit>> {
    fn report(&mut self, outcome: Outcome, _: Duration) {
        self.lock().report(outcome);
    }
}

impl Recipient for Permit {
    fn report(&mut self, outcome: Outcome, _: Duration) {
        Self::report(self, outcome);
    }
}
