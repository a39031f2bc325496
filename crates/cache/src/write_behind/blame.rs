//! Tells a bad write from a store that is down, throttled, or unreliable.
//!
//! A failure proves nothing, not even right after a success, which may have used the store's last token. So a write
//! that has used up its attempts is compared with a *control*, a new write that is sent alone right *after* it. If only
//! the control succeeds, the write gets a *strike*. A store that ignores the content of a call favors neither of the
//! two, so a good write succeeds long before it has enough strikes in a row.

/// The strikes in a row after which a write is abandoned.
const STRIKES: u32 = 8;

/// The failures of a write.
#[derive(Default)]
pub(super) struct Record {
    /// Failures alone and after a backoff, including those of the values that this one has replaced.
    pub(super) failures: u32,
    /// The count of all failures in the queue after the last of these.
    pub(super) failed_at: u64,
    /// The count of all written changes when this one first failed.
    written_before: Option<u64>,
    /// The failures alone since the store has shown that it accepts other writes.
    attempts: u32,
    strikes: u32,
}

impl Record {
    /// Forgets the evidence, because the key has a new value. The backoff stays, or a busy key would never have one.
    pub(super) fn acquit(&mut self) {
        *self = Self { failures: self.failures, ..Self::default() };
    }

    /// `written` is the count of all written changes.
    pub(super) fn fail_in_batch(&mut self, written: u64) {
        self.written_before.get_or_insert(written);
    }

    /// Counts a failure that has followed a backoff.
    pub(super) fn fail_alone(&mut self, written: u64, follows_success: bool) {
        self.failures = self.failures.saturating_add(1);

        let others_succeed = *self.written_before.get_or_insert(written) < written;
        if others_succeed || follows_success || self.attempts > 0 {
            self.attempts = self.attempts.saturating_add(1);
        }
    }

    /// Records the result of a control. Its failure shows that the earlier strikes may have been chance.
    pub(super) fn compare(&mut self, has_control_succeeded: bool, max_attempts: u32) {
        let is_strike = has_control_succeeded && self.is_hopeless(max_attempts);
        self.strikes = if is_strike { self.strikes.saturating_add(1) } else { 0 };
    }

    /// Returns whether the write has used up its attempts.
    pub(super) fn is_hopeless(&self, max_attempts: u32) -> bool {
        self.attempts >= max_attempts
    }

    pub(super) fn is_bad(&self, max_attempts: u32) -> bool {
        self.strikes >= STRIKES.min(max_attempts)
    }
}
