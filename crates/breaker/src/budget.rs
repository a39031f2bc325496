//! Limits retries and hedges to a share of the calls, so that an outage is not met with more load.

use std::time::Duration;

use parking_lot::Mutex;
use voussoir_core::internal::{CallCounts, FailureWindow};
use voussoir_core::{ConfigError, Nanos};

/// As in Finagle.
const WINDOW: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Budget {
    share: f64,
    /// The extra attempts per window that are allowed without any calls.
    reserve: f64,
    /// All attempts. The extra ones count as failures.
    attempts: Mutex<FailureWindow>,
}

impl Budget {
    pub(crate) fn check(share: f64) -> Result<(), ConfigError> {
        if (0.0..=1000.0).contains(&share) {
            Ok(())
        } else {
            Err(ConfigError::new("budget", share, "0 to 1000"))
        }
    }

    pub(crate) fn new(share: f64, reserve: f64) -> Self {
        Self { share, reserve, attempts: Mutex::new(FailureWindow::new(WINDOW)) }
    }

    pub(crate) fn count_call(&self, now: Nanos) {
        self.attempts.lock().record(now, false);
    }

    /// Counts an extra attempt, unless the budget is used up.
    pub(crate) fn try_spend(&self, now: Nanos) -> bool {
        let mut attempts = self.attempts.lock();
        let CallCounts { calls: all, failures: extra } = attempts.counts(now);
        let has_room = (extra + 1) as f64 <= self.reserve + self.share * (all - extra) as f64;
        if has_room {
            attempts.record(now, true);
        }
        has_room
    }
}
