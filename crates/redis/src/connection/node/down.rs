use std::time::Duration;

use crate::connection::call::Call;
use crate::connection::endpoint::ConnectError;

/// A server that has missed a timeout, or to which a connection attempt has failed. It is down
/// until it has caught up, or until there is a new connection.
pub(super) struct Down {
    pub(super) error: ConnectError,
    /// The timeout that the server has missed or, if connecting failed, how long it will have been
    /// silent by the next attempt. Calls with a longer timeout do not fail fast, because a server
    /// that is too slow for rate limit checks may still be fast enough for locks.
    pub(super) missed_timeout: Duration,
    /// How many of the calls that were in flight at the last missed timeout still lack a reply.
    pub(super) owed_replies: usize,
}

impl Down {
    pub(super) fn applies_to(&self, call: &Call) -> bool {
        call.timeouts.silence <= self.missed_timeout && !call.request.is_urgent
    }

    /// Counts one reply. Returns `None` if the server has now caught up, and is no longer down.
    pub(super) fn after_reply(self) -> Option<Self> {
        let owed_replies = self.owed_replies.saturating_sub(1);
        (owed_replies > 0).then_some(Self { owed_replies, ..self })
    }
}
