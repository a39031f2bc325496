//! Tells an outage from a burst of failures, and from one client whose calls fail.
//!
//! A client can add failures, but it cannot take away the successes of others. So the proof of an
//! outage is that successes are overdue. This is an accrual failure detector (Hayashibara and
//! others, 2004), with successes as its heartbeats.
//!
//! Lengths of time that are an `f64` are in seconds.

use std::time::Duration;

use crate::Nanos;

/// The shortest time without a success that is an outage. A shorter one can have a single cause,
/// such as a closed connection.
const MIN_OUTAGE: f64 = 1.0;

/// Successes are overdue after this many usual gaps. With random arrivals, the usual gap is twice
/// the mean gap, and one gap in 160,000 is twelve times the mean.
const OVERDUE_GAPS: f64 = 6.0;

/// The longest usual gap. Without a limit, a quiet night would hide the outages of the next
/// morning.
const MAX_USUAL_GAP: f64 = 60.0;

/// The usual gap is an average over this time, plus `MEMORY_GAPS` gaps.
const MIN_MEMORY: f64 = 2.0;

/// A quiet server needs a longer memory, because a single gap says little.
const MEMORY_GAPS: f64 = 8.0;

/// An accrual failure detector for one server. It tracks the calls since the last success, and how
/// often the server usually succeeds.
#[derive(Clone, Debug, Default)]
pub struct FailureDetector {
    /// The last success. Before the first one, this is the end of the first call: that success may
    /// be the answer to the only good call among many bad ones, so the wait for it counts as a gap.
    gap_start: Option<Nanos>,
    /// The usual time between two successes.
    usual_gap: f64,
    successes: u32,
    streak: Option<Streak>,
}

/// Consecutive calls that did not succeed.
#[derive(Clone, Copy, Debug)]
struct Streak {
    calls: u32,
    /// When the first of them ended. The time before does not count, because the server may have
    /// had no calls.
    start: Nanos,
}

impl FailureDetector {
    /// Records a success.
    pub fn success(&mut self, now: Nanos) {
        if let Some(since) = self.gap_start {
            let gap = now.saturating_duration_since(since).as_secs_f64();
            self.usual_gap = self.usual_gap_after(gap).min(MAX_USUAL_GAP);
        }

        self.successes = self.successes.saturating_add(1);
        self.gap_start = Some(now);
        self.streak = None;
    }

    /// Records a call that did not succeed. Returns the number of such calls since the last success
    /// if successes are overdue, and otherwise 0.
    pub fn failure(&mut self, now: Nanos) -> u32 {
        self.gap_start.get_or_insert(now);

        let overdue_after = self.overdue_after();
        let streak = self.streak.get_or_insert(Streak { calls: 0, start: now });
        streak.calls = streak.calls.saturating_add(1);

        let streak_time = now.saturating_duration_since(streak.start).as_secs_f64();
        if streak_time >= overdue_after { streak.calls } else { 0 }
    }

    /// Returns whether a success at `now` would change no later answer, because it only repeats the
    /// last one.
    pub fn is_repetition(&self, now: Nanos) -> bool {
        // A gap of zero has no weight, except among the first gaps.
        let knows_usual_gap = f64::from(self.successes) > MEMORY_GAPS;
        knows_usual_gap && self.streak.is_none() && self.gap_start == Some(now)
    }

    /// Returns whether a call has ended without a success since the last success.
    pub const fn has_streak(&self) -> bool {
        self.streak.is_some()
    }

    /// Returns the number of calls that have ended without a success since the last success.
    pub fn streak_calls(&self) -> u32 {
        self.streak.map_or(0, |streak| streak.calls)
    }

    /// Returns the time since the first of these calls ended, or zero if there is none.
    pub fn streak_time(&self, now: Nanos) -> Duration {
        self.streak.map_or(Duration::ZERO, |streak| now.saturating_duration_since(streak.start))
    }

    /// Returns the usual time between two successes, or `None` before the first success.
    pub fn usual_gap(&self) -> Option<Duration> {
        Duration::try_from_secs_f64(self.usual_gap).ok().filter(|_| self.successes > 0)
    }

    /// Forgets the calls since the last success, but not how often the server usually succeeds.
    pub fn restart(&mut self) {
        self.streak = None;
    }

    fn overdue_after(&self) -> f64 {
        MIN_OUTAGE.max(OVERDUE_GAPS * self.usual_gap)
    }

    /// Returns the moving average with one more gap.
    fn usual_gap_after(&self, gap: f64) -> f64 {
        let usual = self.usual_gap;

        // The first gaps cannot tell yet what is long, so their plain mean counts. It replaces the
        // wait for the first success, which may have been an outage.
        let gaps = f64::from(self.successes.max(1));
        if gaps <= MEMORY_GAPS {
            return usual + (gap - usual) / gaps;
        }

        // An outage is a long gap, too, and must not hide the next outage.
        let gap = gap.min(self.overdue_after());
        // A gap counts by its length. Otherwise, a burst of successes would make the next normal
        // pause an outage.
        let weight = gap / (gap + MIN_MEMORY + MEMORY_GAPS * usual);
        usual + weight * (gap - usual)
    }
}
