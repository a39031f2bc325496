//! Decides whether an error is the fault of the provider, or only concerns one recipient.
//!
//! A single response cannot tell. A provider may return 500 or hang for one broken device, and its user can send any number
//! of messages. But an outage hits many recipients. So only the first failure of each recipient counts for the circuit
//! breaker, until five recipients have failed without a success between them. Then all failures count.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use voussoir::breaker::ErrorClass;

use super::error::CallError;
use crate::user::UserName;

/// The number of recipients whose failures are remembered.
const CAPACITY: usize = 10_000;

/// A recipient's failure counts again after a success that is this much later. It is well above the window of a breaker,
/// or two failures of one recipient could be half of all counted calls, which matters with the option `failure_rate`.
const MEMORY: Duration = Duration::from_secs(60);

/// This many failed recipients without a success look like an outage. The breaker needs failures over a whole second,
/// so it would never open if all recipients used up their only failure in one burst.
const OUTAGE: usize = 5;

pub(super) struct Blame {
    evidence: Mutex<Evidence>,
}

struct Evidence {
    /// When the failure of each recipient has counted.
    counted: HashMap<UserName, Instant>,
    last_success: Instant,
    /// The first recipients that have failed after the last success.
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

    /// Records an error, and returns its class for the policy. `Permanent` says nothing about the provider.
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

    /// Lets each recipient count again. The breaker needs new evidence after each change of its state.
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

        // It takes thousands of recipients to get here, so one of them cannot make the others count twice.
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
    fn the_counted_failures_of_one_recipient_are_far_apart_whenever_others_succeed() {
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
