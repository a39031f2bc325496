//! Tells when a mode that overrides the user's options begins and ends.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use voussoir_core::Clock;

/// A mode has ended once no pick has used it for this long. Near its threshold, it can change with
/// each call, which would flood the log.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// What the observers know about a mode. It has no effect on picks.
#[derive(Default)]
pub(crate) struct ReportedMode {
    is_on: AtomicBool,
    /// In nanoseconds.
    last_used: AtomicU64,
}

impl ReportedMode {
    /// Notes whether a pick uses the mode. Returns `true` if the caller must report that as a
    /// change.
    #[inline]
    pub(crate) fn update(&self, is_used: bool, clock: &Clock) -> bool {
        let was_on = self.is_on.load(Relaxed);
        if !is_used && !was_on {
            return false;
        }

        let now = clock.recent().as_nanos();
        let unused = Duration::from_nanos(now.saturating_sub(self.last_used.load(Relaxed)));
        // A needless write would slow down the other cores.
        if is_used && !unused.is_zero() {
            self.last_used.store(now, Relaxed);
        }

        let is_on = is_used || unused < QUIET_TIME;
        is_on != was_on && self.is_on.swap(is_on, Relaxed) == was_on
    }
}
