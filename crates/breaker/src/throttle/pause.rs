//! What a policy does when a server asks for a wait, without locks and clocks.
//!
//! During the pause, no attempt starts. The limiter fills up meanwhile, and its burst would cause the next pause. So
//! attempts are then evenly spaced for a while. If the server refuses even those, it grants less than the limit, and
//! the spacing doubles. Without that, a server that allows no burst would serve only one call per pause.

use std::time::Duration;

use voussoir_core::Nanos;

/// One wrong header must not stop all calls for long. If the server means it, it asks again.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The time in which a slowdown halves. Attempts stay evenly spaced for this long after it has ended.
const HALF_LIFE: Duration = Duration::from_secs(10);

/// Refusals that do not depend on the rate must not stall the policy. The full rate returns within 30 s.
const MAX_SLOWDOWN: f64 = 8.0;

/// An attempt that is this late does not delay the following ones, so that coarse timers do not lower the rate.
const TIMER_LAG: Duration = Duration::from_millis(2);

#[derive(Default)]
pub(super) struct Pause {
    start: Nanos,
    end: Nanos,
    /// The factor by which the spacing exceeds that of the limit at the end of the pause.
    slowdown: f64,
    spacing_ends: Nanos,
    next_attempt: Nanos,
    /// Whether an attempt has succeeded since the pause. If not, a lower rate would not have helped.
    has_success: bool,
}

impl Pause {
    pub(super) fn end(&self) -> Nanos {
        self.end
    }

    /// Handles the refusal of an attempt that was sent at `sent`. Returns whether it begins a new pause.
    pub(super) fn begin(&mut self, sent: Nanos, now: Nanos, retry_after: Duration) -> bool {
        // All attempts that were in flight belong to the same pause.
        let is_new = sent >= self.end;
        if is_new {
            let factor = if self.has_success && self.spaces_attempts(now) { 2.0 } else { 1.0 };
            self.slowdown = (factor * self.slowdown_at(now)).min(MAX_SLOWDOWN);
            self.start = now;
            self.has_success = false;
        }

        self.end = self.end.max(now.saturating_add(retry_after.min(MAX_PAUSE)));
        self.next_attempt = self.end;
        self.spacing_ends = self.end.saturating_add(HALF_LIFE.mul_f64(1.0 + self.slowdown.log2()));
        is_new
    }

    pub(super) fn count_success(&mut self, sent: Nanos) {
        self.has_success |= sent >= self.end;
    }

    pub(super) fn spaces_attempts(&self, now: Nanos) -> bool {
        now < self.spacing_ends
    }

    /// Lets an attempt start and returns zero, or returns the time until one may. The limit allows one per `gap`.
    /// `number` is that of the attempt within its call.
    pub(super) fn try_start(&mut self, now: Nanos, gap: Duration, number: u32) -> Duration {
        if now.saturating_add(MAX_PAUSE) < self.start {
            // The clock was set back.
            *self = Self::default();
        }

        if !self.spaces_attempts(now) {
            return Duration::ZERO;
        }

        // The spacing ends within a minute, and a longer gap could overflow.
        let gap = gap.min(MAX_PAUSE).mul_f64(self.slowdown_at(now));
        let earliest = self.earliest_start(gap, number);
        if now < earliest {
            return earliest.saturating_duration_since(now);
        }

        let due = earliest.max(now.saturating_sub(TIMER_LAG));
        self.next_attempt = due.saturating_add(gap).min(self.spacing_ends);
        Duration::ZERO
    }

    /// Retries go first, so the same calls would try out the rate after each pause, until they are out of attempts.
    /// Therefore a call that has failed twice waits for an extra gap, unless it is the first one after the pause.
    fn earliest_start(&self, gap: Duration, number: u32) -> Nanos {
        let needs_extra_gap = number > 2 && self.next_attempt > self.end;
        let extra = if needs_extra_gap { gap } else { Duration::ZERO };
        self.next_attempt.saturating_add(extra).min(self.spacing_ends)
    }

    fn slowdown_at(&self, now: Nanos) -> f64 {
        let half_lives = now.saturating_duration_since(self.end).div_duration_f64(HALF_LIFE);
        (self.slowdown / half_lives.exp2()).max(1.0)
    }
}
