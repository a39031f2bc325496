//! Decides whether an error is the fault of the provider, or only concerns one recipient.
//!
//! A single answer cannot tell. A provider may answer 500, hang, or send `Retry-After` for one broken device, and its
//! user can send any number of messages. But an outage hits many recipients. So we count recipients instead of calls:
//!
//! * Only the first failure of each recipient counts for the circuit breaker, until five recipients have failed without a
//!   success between them. Then all failures count.
//! * `Retry-After` pauses its recipient. It pauses the whole provider if a second recipient gets it before any success.

use std::collections::HashSet;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use voussoir::breaker::ErrorClass;
use voussoir::cache::Cache;

use super::error::CallError;
use crate::user::UserName;

/// The number of recipients that each rule remembers.
const CAPACITY: usize = 10_000;

/// Failed recipients are forgotten with the first success after this time. If each success did that, one recipient could
/// cause half of all counted calls, which matters with the option `failure_rate`.
const MEMORY: Duration = Duration::from_secs(10);

/// So many failed recipients without a success look like an outage. The breaker needs failures over a whole second, so it
/// would never open if all recipients used up their only failure in one burst.
const OUTAGE: usize = 5;

pub(super) struct Blame {
    evidence: Mutex<Evidence>,
    paused_until: Cache<UserName, Instant>,
}

struct Evidence {
    /// The recipients whose failure has counted.
    failed: HashSet<UserName>,
    since: Instant,
    /// The first recipients that have failed after the last success.
    failed_since_success: HashSet<UserName>,
    /// The first recipient that got `Retry-After` after the last success.
    throttled: Option<UserName>,
}

impl Blame {
    pub(super) fn new() -> Self {
        let evidence = Evidence {
            failed: HashSet::new(),
            since: Instant::now(),
            failed_since_success: HashSet::new(),
            throttled: None,
        };
        Self { evidence: Mutex::new(evidence), paused_until: Cache::new(CAPACITY as u64) }
    }

    /// Notes an error, and returns its class for the policy. `Permanent` says nothing about the provider.
    pub(super) fn classify(&self, user: &UserName, error: &CallError) -> ErrorClass {
        match error {
            CallError::Bounced(_) | CallError::Rejected(_) => ErrorClass::Permanent,
            CallError::Deferred(_) => ErrorClass::Refused { retry_after: None },
            CallError::Throttled(time) => {
                self.paused_until.insert(user.clone(), Instant::now() + *time);

                let mut evidence = self.evidence.lock();
                let is_second = evidence.throttled.get_or_insert_with(|| user.clone()) != user;
                ErrorClass::Refused { retry_after: is_second.then_some(*time) }
            }
            CallError::TimedOut(_) | CallError::Failed(_) => {
                let counts = self.evidence.lock().note_failure(user);
                if counts { ErrorClass::Transient } else { ErrorClass::Permanent }
            }
        }
    }

    pub(super) fn note_success(&self) {
        let mut evidence = self.evidence.lock();
        evidence.throttled = None;
        evidence.failed_since_success.clear();

        if evidence.since.elapsed() >= MEMORY {
            evidence.forget_failures();
        }
    }

    /// Lets each recipient count again. The breaker needs new evidence after each change of its state.
    pub(super) fn start_over(&self) {
        self.evidence.lock().forget_failures();
    }

    /// Returns how long the `Retry-After` of a recipient still lasts.
    pub(super) fn pause_of(&self, user: &UserName) -> Option<Duration> {
        self.paused_until.get(user)?.checked_duration_since(Instant::now())
    }
}

impl Evidence {
    /// Returns whether this failure counts for the breaker.
    fn note_failure(&mut self, user: &UserName) -> bool {
        if self.failed_since_success.len() >= OUTAGE {
            return true;
        }

        self.failed_since_success.insert(user.clone());
        self.failed.len() >= CAPACITY || self.failed.insert(user.clone())
    }

    fn forget_failures(&mut self) {
        self.failed.clear();
        self.since = Instant::now();
    }
}
