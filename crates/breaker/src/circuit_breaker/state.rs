//! The rules of a circuit breaker, without locks and clocks.

use std::time::Duration;

use voussoir_core::internal::{CallCounts, FailureWindow, RecentSuccesses};
use voussoir_core::{Nanos, Outcome};

use super::builder::CircuitBreakerBuilder;
use crate::error::CircuitOpen;
use crate::permit::Admission;
use crate::stats::{BreakerState, BreakerStats};

/// After this time, a half-open breaker admits further calls, because the earlier ones may never end.
const ROUND: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct State {
    options: CircuitBreakerBuilder,
    phase: Phase,
    /// Grows when the running calls no longer count: at each opening and each reset.
    generation: u64,
    /// The number of openings since the breaker was last closed.
    openings: u32,
    window: FailureWindow,
    successes: RecentSuccesses,
}

#[derive(Debug)]
enum Phase {
    Closed { consecutive_failures: u32 },
    Open(Period),
    HalfOpen { round: Period, admitted: u32, allowed: u32, ended: CallCounts },
    Isolated,
}

impl State {
    pub(super) fn new(options: CircuitBreakerBuilder) -> Self {
        Self {
            phase: Phase::Closed { consecutive_failures: 0 },
            generation: 0,
            openings: 0,
            window: FailureWindow::new(options.window),
            successes: RecentSuccesses::default(),
            options,
        }
    }

    /// Returns the time until a call can pass, or `None` if the breaker is isolated.
    pub(super) fn wait(&mut self, now: Nanos) -> Option<Duration> {
        match &mut self.phase {
            Phase::Open(period) => Some(period.remaining(now)),
            Phase::HalfOpen { round, admitted, allowed, .. } if *admitted >= *allowed => {
                Some(round.remaining(now))
            }
            Phase::Closed { .. } | Phase::HalfOpen { .. } => Some(Duration::ZERO),
            Phase::Isolated => None,
        }
    }

    pub(super) fn admit(&mut self, now: Nanos) -> Result<Admission, CircuitOpen> {
        let retry_after = self.wait(now);
        if retry_after != Some(Duration::ZERO) {
            return Err(CircuitOpen { retry_after });
        }
        let new_round = Period { start: now, length: ROUND };
        match &mut self.phase {
            Phase::Open(_) => {
                self.successes.restart_silence(now);
                self.phase = Phase::HalfOpen {
                    round: new_round,
                    admitted: 1,
                    allowed: self.options.half_open_calls,
                    ended: CallCounts::default(),
                };
            }
            Phase::HalfOpen { round, admitted, allowed, .. } => {
                if round.remaining(now).is_zero() {
                    // With a fixed number, one client could take all calls of each round and never end them.
                    *allowed = admitted.saturating_mul(2).max(*allowed);
                    (*round, *admitted) = (new_round, 0);
                }
                *admitted += 1;
            }
            Phase::Closed { .. } | Phase::Isolated => {}
        }
        Ok(Admission { time: now, generation: self.generation })
    }

    /// Counts a call that ended at `now`, and whose response took `time`.
    pub(super) fn record(
        &mut self,
        admission: Admission,
        outcome: Outcome,
        time: Duration,
        now: Nanos,
    ) {
        let outcome = self.successes.judge(outcome, time, now);
        if admission.generation != self.generation {
            return;
        }
        if outcome == Outcome::Success || outcome.is_failure() {
            self.count(outcome.is_failure(), now);
        } else if let Phase::HalfOpen { round, admitted, .. } = &mut self.phase
            && admission.time >= round.start
        {
            // The call has tested nothing, so another one may pass.
            *admitted = admitted.saturating_sub(1);
        }
    }

    fn count(&mut self, failed: bool, now: Nanos) {
        let options = &self.options;
        let is_too_many =
            |failures: u64, calls: u64| failures as f64 / calls as f64 >= options.failure_rate;
        self.window.record(now, failed);
        match &mut self.phase {
            Phase::Closed { consecutive_failures } if failed => {
                *consecutive_failures += 1;
                let CallCounts { calls, failures } = self.window.counts(now);
                if *consecutive_failures >= options.consecutive_failures
                    || (calls >= options.min_calls.into() && is_too_many(failures, calls))
                {
                    self.open(now);
                }
            }
            Phase::Closed { consecutive_failures } => *consecutive_failures = 0,
            Phase::HalfOpen { ended, .. } => {
                ended.calls += 1;
                ended.failures += u64::from(failed);
                let planned = u64::from(options.half_open_calls);
                let failures_at_worst = ended.failures + (planned - ended.calls);
                if is_too_many(ended.failures, planned) {
                    self.open(now);
                } else if !is_too_many(failures_at_worst, planned) {
                    self.close();
                }
            }
            Phase::Open(_) | Phase::Isolated => {}
        }
    }

    fn open(&mut self, now: Nanos) {
        self.generation += 1;
        self.openings = self.openings.saturating_add(1);
        self.phase =
            Phase::Open(Period { start: now, length: self.options.open_for.delay(self.openings) });
    }

    fn close(&mut self) {
        self.phase = Phase::Closed { consecutive_failures: 0 };
        self.openings = 0;
        self.window.clear();
    }

    pub(super) fn isolate(&mut self) {
        self.phase = Phase::Isolated;
    }

    pub(super) fn reset(&mut self) {
        self.generation += 1;
        self.close();
    }

    pub(super) fn name(&self) -> BreakerState {
        match self.phase {
            Phase::Closed { .. } => BreakerState::Closed,
            Phase::Open(_) => BreakerState::Open,
            Phase::HalfOpen { .. } => BreakerState::HalfOpen,
            Phase::Isolated => BreakerState::Isolated,
        }
    }

    pub(super) fn stats(&mut self, now: Nanos) -> BreakerStats {
        let CallCounts { calls, failures } = self.window.counts(now);
        BreakerStats { state: self.name(), calls, failures }
    }
}

#[derive(Debug)]
struct Period {
    start: Nanos,
    length: Duration,
}

impl Period {
    fn remaining(&mut self, now: Nanos) -> Duration {
        // If the clock was set back, start again instead of waiting until it has caught up.
        self.start = self.start.min(now);
        self.length.saturating_sub(now.saturating_duration_since(self.start))
    }
}
