//! The minimum transfer rate of a body. Only the time in which the gateway waits for the client
//! counts.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// Enforces a minimum transfer rate with a time allowance. Waiting for the client uses the
/// allowance up. Each transferred byte adds `per_byte` to the allowance, which is capped at
/// `longest_pause`.
#[derive(Debug)]
pub(crate) struct MinRate {
    longest_pause: Duration,
    per_byte: Duration,
    left: Duration,
    /// The timer that fires when the allowance is used up. `is_late` starts it, and `note_bytes`
    /// removes it.
    timer: Option<Pin<Box<Sleep>>>,
}

impl MinRate {
    /// Creates a minimum rate. If `bytes_per_second` is 0, only the length of pauses is limited.
    pub(crate) fn new(longest_pause: Duration, bytes_per_second: u32) -> Self {
        let per_byte =
            Duration::from_secs(1).checked_div(bytes_per_second).unwrap_or(longest_pause);
        Self { longest_pause, per_byte, left: longest_pause, timer: None }
    }

    /// Records that the gateway is waiting for bytes, and returns whether the time allowance is
    /// used up. If some time is left, the task is woken when that time runs out.
    pub(crate) fn is_late(&mut self, cx: &mut Context<'_>) -> bool {
        self.timer.get_or_insert_with(|| Box::pin(sleep(self.left))).as_mut().poll(cx).is_ready()
    }

    pub(crate) fn note_bytes(&mut self, bytes: usize) {
        if let Some(timer) = self.timer.take() {
            self.left = timer.deadline().saturating_duration_since(Instant::now());
        }

        let earned = self.per_byte.saturating_mul(bytes.try_into().unwrap_or(u32::MAX));
        self.left = self.left.saturating_add(earned).min(self.longest_pause);
    }
}
