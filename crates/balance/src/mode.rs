//! Decides when to tell the observers that a special mode has begun or ended. The two modes are
//! zone spillover, and taking turns while all backends fail.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use voussoir_core::Clock;

/// The end of a mode, such as zone spillover, is reported only once no pick has used the mode for
/// this long. Near its threshold, a mode can turn on and off with each call, and reporting every
/// change would flood the log.
const QUIET_TIME: Duration = Duration::from_secs(5);

/// Whether the observers were last told that a mode, such as zone spillover, is on or off. This
/// state only decides when to send events, and has no effect on picks.
#[derive(Default)]
pub(crate) struct ReportedMode {
    is_on: AtomicBool,
    /// When a pick last used the mode, in nanoseconds.
    last_used: AtomicU64,
}

impl ReportedMode {
    /// Records whether the current pick uses the mode. Returns `true` if the mode has just begun or
    /// ended, in which case the caller must tell the observers.
    #[inline]
    pub(crate) fn update(&self, is_used: bool, clock: &Clock) -> bool {
        let was_on = self.is_on.load(Relaxed);
        if !is_used && !was_on {
            return false;
        }

        let now = clock.recent().as_nanos();
        let unused = Duration::from_nanos(now.saturating_sub(self.last_used.load(Relaxed)));
        // Write only if the clock has advanced, because each write invalidates the cache line that
        // picks on other cores are reading.
        if is_used && !unused.is_zero() {
            self.last_used.store(now, Relaxed);
        }

        let is_on = is_used || unused < QUIET_TIME;
        is_on != was_on && self.is_on.swap(is_on, Relaxed) == was_on
    }
}
