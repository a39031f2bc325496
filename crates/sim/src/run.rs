//! What happened to each call of one run.

use std::time::Duration;

use crate::call::Call;
use crate::time::Period;
use crate::world::Attempts;

/// The calls in the order of their arrival.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Run(pub(crate) Vec<Record>);

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Record {
    pub(crate) call: Call,
    pub(crate) at: Duration,
    pub(crate) answer: Answer,
    pub(crate) latency: Duration,
    pub(crate) attempts: Attempts,
}

/// What the client told the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Success,
    Failure,
    /// The client claimed a success that no server has had.
    UnfoundedSuccess,
    /// The call never ended.
    Missing,
}

/// The totals over the calls of good callers in one run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Totals {
    /// The number of calls.
    pub calls: u64,
    /// The number of calls that did not succeed.
    pub failed: u64,
    /// The number of attempts that were sent to a server.
    pub attempts: u64,
    /// The sum of the latencies: how long the callers waited in total.
    pub waited: Duration,
}

impl Totals {
    pub(crate) fn failure_rate(self) -> f64 {
        self.failed as f64 / self.calls.max(1) as f64
    }

    pub(crate) fn attempts_per_call(self) -> f64 {
        self.attempts as f64 / self.calls.max(1) as f64
    }

    fn add(&mut self, record: &Record) {
        self.calls += 1;
        self.failed += u64::from(record.answer != Answer::Success);
        self.attempts += u64::from(record.attempts.sent);
        self.waited += record.latency;
    }
}

impl Run {
    pub(crate) fn totals(&self) -> Totals {
        self.totals_if(|_| true)
    }

    pub(crate) fn totals_in(&self, period: Period) -> Totals {
        self.totals_if(|record| period.contains(record.at))
    }

    pub(crate) fn totals_if(&self, condition: impl Fn(&Record) -> bool) -> Totals {
        let mut totals = Totals::default();
        self.good().filter(|record| condition(record)).for_each(|record| totals.add(record));
        totals
    }

    /// Returns the totals of `count` equal parts of the time up to `end`.
    pub(crate) fn timeline(&self, end: Duration, count: usize) -> Vec<Totals> {
        let mut parts = vec![Totals::default(); count];
        for record in self.good() {
            parts[part_of(record.at, end, count)].add(record);
        }
        parts
    }

    pub(crate) fn p99_latency(&self) -> Duration {
        let mut latencies: Vec<_> = self.good().map(|record| record.latency).collect();
        latencies.sort_unstable();
        latencies.get(latencies.len() * 99 / 100).copied().unwrap_or_default()
    }

    /// Counts the calls with this answer, including those of a noisy neighbor.
    pub(crate) fn count(&self, answer: Answer) -> usize {
        self.0.iter().filter(|record| record.answer == answer).count()
    }

    fn good(&self) -> impl Iterator<Item = &Record> {
        self.0.iter().filter(|record| record.call.kind.is_good())
    }
}

/// Returns in which of `count` equal parts of the time up to `end` a moment lies.
pub(crate) fn part_of(at: Duration, end: Duration, count: usize) -> usize {
    ((at.as_nanos() * count as u128 / end.as_nanos()) as usize).min(count - 1)
}
