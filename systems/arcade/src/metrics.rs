//! The request rate, the P99 latency, and the error budget of a system, computed from the gateway's
//! counters.

use std::collections::VecDeque;
use std::time::Instant;

use gateway::RequestCounts;
use serde::Serialize;

/// The number of samples over which each metric is computed. The samples are a second apart.
const RATE_SAMPLES: usize = 2;
const LATENCY_SAMPLES: usize = 10;
const BUDGET_SAMPLES: usize = 60;

/// The error budget, as the fraction of requests that are allowed to fail.
const BUDGET: f64 = 0.01;

/// Recent samples of a system's request counters, newest first.
#[derive(Debug, Default)]
pub(crate) struct Window(VecDeque<(Instant, RequestCounts)>);

#[derive(Debug, PartialEq, Serialize)]
pub(crate) struct Metrics {
    rate: f64,
    /// The P99 latency in milliseconds, rounded up to the bound of its histogram bucket, and capped
    /// at the highest bound. `None` if there were no requests.
    p99: Option<f64>,
    /// The fraction of the error budget that is left.
    budget: f64,
}

impl Window {
    /// Adds a sample with the counters of all routes of a system, and returns the new metrics.
    pub(crate) fn push(
        &mut self,
        now: Instant,
        routes: impl Iterator<Item = RequestCounts>,
    ) -> Metrics {
        let counts = routes
            .fold(RequestCounts::default(), |sum, it| combine(&sum, &it, u64::saturating_add));
        self.0.truncate(BUDGET_SAMPLES);
        self.0.push_front((now, counts));

        let since = |samples: usize| {
            let (then, earlier) = self.0[samples.min(self.0.len() - 1)];
            ((now - then).as_secs_f64(), combine(&counts, &earlier, u64::saturating_sub))
        };
        let (seconds, recent) = since(RATE_SAMPLES);
        let (_, RequestCounts { requests, failures, canceled, .. }) = since(BUDGET_SAMPLES);
        // Do not count canceled requests as failures. A user who leaves a page cancels its long
        // poll, which is not the system's fault.
        let failures = failures.saturating_sub(canceled);

        Metrics {
            rate: if seconds > 0.0 { recent.requests as f64 / seconds } else { 0.0 },
            p99: p99(&since(LATENCY_SAMPLES).1),
            budget: (1.0 - failures as f64 / (requests.max(1) as f64 * BUDGET)).max(0.0),
        }
    }
}

fn combine(
    left: &RequestCounts,
    right: &RequestCounts,
    operation: fn(u64, u64) -> u64,
) -> RequestCounts {
    RequestCounts {
        requests: operation(left.requests, right.requests),
        failures: operation(left.failures, right.failures),
        canceled: operation(left.canceled, right.canceled),
        latencies: std::array::from_fn(|at| operation(left.latencies[at], right.latencies[at])),
    }
}

fn p99(counts: &RequestCounts) -> Option<f64> {
    let mut slower = counts.requests;
    let bucket = counts.latencies.iter().position(|count| {
        slower = slower.saturating_sub(*count);
        slower <= counts.requests / 100
    });

    let limit = RequestCounts::BUCKETS.get(bucket?).or(RequestCounts::BUCKETS.last())?;
    (counts.requests > 0).then_some(limit * 1000.0)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn rate_p99_and_budget_cover_only_recent_requests() {
        let start = Instant::now();
        let mut window = Window::default();
        let mut push = |second, counts| {
            window.push(start + Duration::from_secs(second), [counts; 2].into_iter())
        };

        let idle = Metrics { rate: 0.0, p99: None, budget: 1.0 };
        assert_eq!(push(0, RequestCounts::default()), idle);

        let mut counts =
            RequestCounts { requests: 200, failures: 4, canceled: 3, ..RequestCounts::default() };
        // These three buckets count the latencies up to 1 ms, 10 ms, and 1 s.
        [counts.latencies[0], counts.latencies[7], counts.latencies[21]] = [197, 1, 2];
        // `push` reports these counts for two routes, so the rate is 400. A 1% error budget allows
        // each route 2 failures in its 200 requests. Only 1 of the 4 failures was not a
        // cancellation, so half of the budget is left.
        assert_eq!(push(1, counts), Metrics { rate: 400.0, p99: Some(10.0), budget: 0.5 });

        for second in 2..60 {
            push(second, counts);
        }
        assert_eq!(push(60, counts), Metrics { budget: 0.5, ..idle });
        assert_eq!(push(61, counts), idle);
    }
}
