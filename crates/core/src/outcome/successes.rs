//! Decides whether an abandoned call shows a server that hangs, or only an impatient caller.

use core::time::Duration;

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
    /// The start of the first unusually slow call after the last success.
    silent_since: Option<Nanos>,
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

    fn add(&mut self, time: Duration, now: Nanos) {
        if self.in_batch == BATCH {
            self.slowest = [Duration::ZERO, self.slowest[0]];
            self.in_batch = 0;
        }
        self.in_batch += 1;
        self.slowest[0] = self.slowest[0].max(time);
        self.last = Some(now);
        self.silent_since = None;
    }

    fn judge_abandoned(&mut self, time: Duration, now: Nanos) -> Outcome {
        let began = now.saturating_sub(time);
        let is_suspect = match self.last {
            Some(last) => last <= began && self.slowest.iter().all(|slowest| time > *slowest),
            None => time >= MIN_SILENCE,
        };
        if !is_suspect {
            return Outcome::Ignored;
        }
        let since = began.min(*self.silent_since.get_or_insert(began));
        if now.saturating_duration_since(since) >= MIN_SILENCE {
            Outcome::TimedOut
        } else {
            Outcome::Ignored
        }
    }
}
