//! Measures the time of single queries.

use core::hint::black_box;
use core::time::Duration;
use std::time::Instant;

/// How long queries take, in nanoseconds.
#[derive(Clone, Copy, Debug)]
pub struct Latency {
    /// The mean over all queries.
    pub mean: f64,
    /// The 99th percentile.
    pub p99: f64,
}

/// How many times each query is timed after the warm-up round.
const ROUNDS: usize = 7;

/// The time limit for measuring all queries with one implementation.
const MAX_TIME: Duration = Duration::from_secs(2);

/// Runs `queries` several times and takes the median time of each. Stops early after two seconds.
pub fn measure<T>(queries: &[String], query: impl Fn(&str) -> T) -> Latency {
    let start = Instant::now();
    let mut times: Vec<Vec<f64>> = vec![Vec::new(); queries.len()];
    'rounds: for round in 0..=ROUNDS {
        for (text, times) in queries.iter().zip(&mut times) {
            if start.elapsed() > MAX_TIME {
                break 'rounds;
            }
            let start = Instant::now();
            black_box(query(black_box(text)));
            let time = start.elapsed().as_nanos() as f64;
            // Round 0 is a warm-up with cold caches, so discard its times. The exception is a query
            // that takes over a millisecond, for which cold caches make little difference.
            if round > 0 || time > 1e6 {
                times.push(time);
            }
        }
    }

    times.retain(|times| !times.is_empty());
    let mut medians: Vec<f64> = times.iter_mut().map(|times| quantile(times, 0.5)).collect();
    let mean = medians.iter().sum::<f64>() / medians.len() as f64;
    Latency { mean, p99: quantile(&mut medians, 0.99) }
}

#[expect(clippy::cast_sign_loss, reason = "a share of a length is not negative")]
fn quantile(values: &mut [f64], share: f64) -> f64 {
    values.sort_by(f64::total_cmp);
    let at = (values.len().saturating_sub(1) as f64 * share).round() as usize;
    values.get(at).copied().unwrap_or(f64::NAN)
}
