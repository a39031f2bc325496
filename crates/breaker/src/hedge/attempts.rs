use core::time::Duration;

use voussoir_core::{Nanos, Outcome};

use super::{Delay, Hedge};
use crate::error::ErrorClass;
use crate::event::BreakerEvent;

/// The attempts of one hedged call: decides when to start another attempt and which answer counts.
///
/// It does not read a clock.
pub(super) struct HedgedCall<'a, C> {
    hedge: &'a Hedge<C>,
    start: Nanos,
    last_start: Nanos,
    started: u32,
    running: u32,
    /// Whether the budget still allows another attempt.
    may_hedge: bool,
}

impl<'a, C> HedgedCall<'a, C> {
    /// Starts a call at `now` with its first attempt.
    pub(super) fn start_at(now: Nanos, hedge: &'a Hedge<C>) -> Self {
        hedge.budget.call_at(now);
        Self { hedge, start: now, last_start: now, started: 1, running: 1, may_hedge: true }
    }

    /// Returns how long to wait, from `now`, before calling [`start_next_at`](Self::start_next_at),
    /// or `None` if no other attempt may start.
    pub(super) fn delay_at(&self, now: Nanos) -> Option<Duration> {
        if !self.may_hedge || self.started > self.hedge.max_hedges {
            return None;
        }
        let delay = self.hedge.delay()?;
        Some(delay.saturating_sub(now.saturating_duration_since(self.last_start)))
    }

    /// Returns the number of the attempt to start at `now`, or `None` if the budget is used up.
    pub(super) fn start_next_at(&mut self, now: Nanos) -> Option<u32> {
        self.may_hedge = self.hedge.budget.try_withdraw_at(now, ErrorClass::TimedOut);
        if !self.may_hedge {
            return None;
        }
        self.last_start = now;
        self.started += 1;
        self.running += 1;
        let attempt = self.started;
        self.hedge.observer.notify(|observe| observe(&BreakerEvent::HedgeStarted { attempt }));
        Some(attempt)
    }

    /// Ends an attempt at `now` and returns whether its result is that of the call.
    ///
    /// This is the first success, or the last failure.
    pub(super) fn finish_at(&mut self, now: Nanos, attempt: u32, outcome: Outcome) -> bool {
        self.running = self.running.saturating_sub(1);
        if outcome != Outcome::Success {
            return self.running == 0;
        }
        if attempt > 1 {
            self.hedge.observer.notify(|observe| observe(&BreakerEvent::HedgeWon { attempt }));
        }
        if let Delay::Quantile(latencies) = &self.hedge.delay {
            // If another attempt was faster, the first one took at least this long.
            latencies.record(now.saturating_duration_since(self.start));
        }
        true
    }
}
