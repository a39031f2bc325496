//! The state in which the calls to one server fail fast.

use std::time::Duration;

use crate::connection::call::Call;
use crate::connection::endpoint::ConnectError;

/// A server that has missed a timeout. It is down until it has caught up, or until there is a new
/// connection.
pub(super) struct Down {
    pub(super) error: ConnectError,
    /// Calls with a longer timeout still try: a server that is too slow for checks may be fast
    /// enough for locks.
    pub(super) missed_timeout: Duration,
    /// The calls that were in flight when that timeout was last missed, and still are.
    pub(super) owed_replies: usize,
}

impl Down {
    pub(super) fn applies_to(&self, call: &Call) -> bool {
        call.timeouts.silence <= self.missed_timeout && !call.request.is_urgent()
    }

    /// Returns `None` if the server has caught up with this reply.
    pub(super) fn after_reply(self) -> Option<Self> {
        let owed_replies = self.owed_replies.saturating_sub(1);
        (owed_replies > 0).then_some(Self { owed_replies, ..self })
    }
}
