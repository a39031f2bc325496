//! Tells an overloaded service from an impatient caller.
//!
//! The retry and hedge budgets react to attempts that time out. If all callers cancel before that,
//! only their cancellations show the overload. But one cancellation shows nothing: a user may have
//! typed the next letter, and the call that follows needs its retry or hedge more than any other.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use voussoir_core::Nanos;

/// How long cancellations must go on without a success. A count would not do, because `try_join`
/// cancels many calls together.
const OVERLOAD: Duration = Duration::from_secs(10);

/// An older cancellation belongs to another incident. Otherwise, two visitors who leave during
/// separate cold starts would look like an overload.
const INCIDENT: Duration = Duration::from_mins(1);

const NONE: u64 = u64::MAX;

/// The retries and hedges that a policy's callers have canceled since its last success.
#[derive(Debug)]
pub(super) struct Cancellations {
    /// The time of the incident's first cancellation, or `NONE`.
    first: AtomicU64,
}

impl Cancellations {
    pub(super) fn new() -> Self {
        Self { first: AtomicU64::new(NONE) }
    }

    /// Counts a cancellation, and returns whether the service seems overloaded.
    pub(super) fn count(&self, now: Nanos) -> bool {
        let age = |first| now.saturating_duration_since(Nanos::from_nanos(first));
        let begin = |first| (first == NONE || age(first) >= INCIDENT).then_some(now.as_nanos());

        self.first.try_update(Relaxed, Relaxed, begin).is_err_and(|first| age(first) >= OVERLOAD)
    }

    #[inline]
    pub(super) fn count_success(&self) {
        // Read first, so that the threads of a healthy service do not write to a shared cache line.
        if self.first.load(Relaxed) != NONE {
            self.first.store(NONE, Relaxed);
        }
    }
}
