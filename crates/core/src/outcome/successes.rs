//! Decides whether an abandoned call shows a server that hangs, or only an impatient caller.

use std::time::Duration;

use crate::{Nanos, Outcome};

/// Without this time, a client could abandon many requests for a slow page between two successes of others.
const MIN_SILENCE: Duration = Duration::from_secs(1);

const BATCH: u32 = 100;

/// The recent successes of one server.
#[derive(Clone, Debug, Default)]
pub struct RecentSuccesses {
    /// The end of the last success.
    last: Option<Nanos>,
    /// The longest response times in the current and the previous batch of successes.
    slowest: [Duration; 2],
    in_batch: u32,
    /// How long at least one caller has waited in vain since the last success, up to `counted_until`.
    silence: Duration,
    counted_until: Nanos,
}

impl RecentSuccesses {
    /// Notes a call that ended at `now` after `time`, and returns the outcome that counts.
    /// [`Outcome::Abandoned`] becomes `TimedOut` or `Ignored`.
    pub fn judge(&mut self, outcome: Outcome, time: Duration, now: Nanos) -> Outcome {
        match outcome {
            Outcome::Abandoned => return self.judge_abandoned(time, now),
            Outcome::Success => self.add(time, now),
            _ => {}
        }
        outcome
    }

    /// Returns whether callers have waited in vain for much longer than a call takes, however short each wait was.
    pub fn is_silent(&self) -> bool {
        self.silence >= MIN_SILENCE
            && self.slowest.iter().all(|slowest| self.silence / 2 > *slowest)
    }

    /// Forgets the waits up to `now`.
    pub fn restart_silence(&mut self, now: Nanos) {
        (self.silence, self.counted_until) = (Duration::ZERO, now);
    }

    fn add(&mut self, time: Duration, now: Nanos) {
        if self.in_batch == BATCH {
            self.slowest = [Duration::ZERO, self.slowest[0]];
            self.in_batch = 0;
        }
        self.in_batch += 1;
        self.slowest[0] = self.slowest[0].max(time);
        self.last = Some(now);
        self.restart_silence(now);
    }

    fn judge_abandoned(&mut self, time: Duration, now: Nanos) -> Outcome {
        let began = now.saturating_sub(time);
        let is_suspect = match self.last {
            Some(last) => last <= began && self.slowest.iter().all(|slowest| time > *slowest),
            None => time >= MIN_SILENCE,
        };
        self.silence = self
            .silence
            .saturating_add(now.saturating_duration_since(began.max(self.counted_until)));
        self.counted_until = now;
        if is_suspect && self.silence >= MIN_SILENCE { Outcome::TimedOut } else { Outcome::Ignored }
    }
}
