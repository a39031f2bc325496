//! The timeouts of a policy. A default never cuts short a time that the user has stated.

use std::time::Duration;

const DEFAULT_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// The options `timeout` and `attempt_timeout`.
#[derive(Clone, Copy, Debug)]
pub(super) struct StatedTimeouts {
    pub(super) call: Option<Duration>,
    pub(super) attempt: Option<Duration>,
}

/// The timeouts that apply to a call.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    pub(super) call: Duration,
    pub(super) attempt: Duration,
    /// An attempt with less time says nothing about its server if it times out.
    pub(super) fair: Duration,
}

impl StatedTimeouts {
    /// Fills in the defaults, which give each attempt at least `min_default`.
    pub(super) fn or_defaults(self, min_default: Duration) -> Timeouts {
        let default = DEFAULT_ATTEMPT_TIMEOUT.max(min_default);
        let attempt = self.attempt.or(self.call).unwrap_or(default);
        let call = self.call.unwrap_or(attempt.max(default).saturating_mul(3));

        Timeouts { call, attempt, fair: attempt.min(call / 2) }
    }
}
