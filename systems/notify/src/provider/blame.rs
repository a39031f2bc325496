//! Decides whether an error is the fault of the provider, or only concerns one recipient.
//!
//! A single response does not reveal that. A provider may return 500 or hang for one broken device,
//! and that device's user can trigger any number of messages. An outage, however, hits many
//! recipients. So after one failure of a recipient has counted for the circuit breaker, that
//! recipient's further failures are ignored for a while. Once five recipients have failed with no
//! success in between, all failures count.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use voussoir::breaker::ErrorClass;

use super::error::CallError;
use crate::user::UserName;

/// The maximum number of recipients whose failures are remembered.
const CAPACITY: usize = 10_000;

/// How long a recipient's failures are ignored after one has counted for the breaker. They count
/// again once any call succeeds at least this long after the counted failure. They also count again
/// during an outage, or after the breaker changes its state.
///
/// The time is well above a breaker's window. Otherwise, two failures of one recipient could be
/// half of all counted calls, and trip a breaker that uses `failure_rate`.
const MEMORY: Duration = Duration::from_secs(60);

/// The number of recipients that must fail with no success in between before every failure counts.
///
/// By default, the breaker opens only if failures keep coming for a whole second. Without this
/// rule, the breaker would stay closed if all recipients had their one counted failure in the same
/// short burst.
const OUTAGE: usize = 5;

pub(super) struct Blame {
    evidence: Mutex<Evidence>,
}

struct Evidence {
    /// When each recipient last had a failure that counted. Failures during an outage are not
    /// recorded here.
    counted: HashMap<UserName, Instant>,
    last_success: Instant,
    /// The recipients that have failed since the last success, up to [`OUTAGE`] of them.
    failed_since_success: HashSet<UserName>,
}

impl Blame {
    pub(super) fn new() -> Self {
        let evidence = Evidence {
            counted: HashMap::new(),
            last_success: Instant::now(),
            failed_since_success: HashSet::new(),
        };
        Self { evidence: Mutex::new(evidence) }
    }

    /// Records an error, and returns its class for the policy. A failure or timeout that should not
    /// count against the provider is classified as `Permanent`.
    pub(super) fn classify(&self, user: &UserName, error: &CallError) -> ErrorClass {
        match error {
            CallError::Bounced(_) | CallError::Rejected(_) => ErrorClass::Permanent,
            CallError::Deferred(_) => ErrorClass::Refused { retry_after: None },
            CallError::Throttled(time) => ErrorClass::Refused { retry_after: Some(*time) },
            CallError::TimedOut(_) | CallError::Failed(_) => {
                let counts = self.evidence.lock().note_failure(user, Instant::now());
                if counts { ErrorClass::Transient } else { ErrorClass::Permanent }
            }
        }
    }

    pub(super) fn note_success(&self) {
        let mut evidence = self.evidence.lock();
        evidence.failed_since_success.clear();
        evidence.last_success = Instant::now();
    }

    /// Lets the next failure of each recipient count again, because the breaker needs new evidence
    /// after each change of its state.
    pub(super) fn start_over(&self) {
        self.evidence.lock().counted.clear();
    }
}

impl Evidence {
    /// Returns whether this failure counts for the breaker.
    fn note_failure(&mut self, user: &UserName, now: Instant) -> bool {
        if self.failed_since_success.len() >= OUTAGE {
            return true;
        }

        self.failed_since_success.insert(user.clone());
        if self.counted.get(user).is_some_and(|at| self.last_success < *at + MEMORY) {
            return false;
        }

        // When the map is full, clear it to bound its memory. Filling it takes thousands of
        // recipients, so a single recipient cannot trigger this to make their failures count again.
        if self.counted.len() >= CAPACITY {
            self.counted.clear();
        }
        self.counted.insert(user.clone(), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_recipients_failures_count_against_a_working_provider_at_most_once_a_minute() {
        let eve = UserName::parse("eve").unwrap();
        let mut random = fastrand::Rng::with_seed(1);
        let mut evidence = Blame::new().evidence.into_inner();

        let mut now = Instant::now();
        let mut counted = Vec::new();
        for _ in 0..1000 {
            now += Duration::from_millis(1 << random.u8(..17));
            if random.bool() {
                evidence.last_success = now;
            } else if evidence.note_failure(&eve, now) {
                counted.push(now);
            }
        }
        assert!(counted.len() > 1 && counted.windows(2).all(|pair| pair[1] - pair[0] >= MEMORY));
    }
}
