//! The accuracy of the sliding window counter compared to an exact log, with random arrivals.

use std::collections::VecDeque;
use std::time::Duration;

use voussoir_core::Nanos;
use voussoir_core::internal::Random;

const LIMIT: u32 = 100;
const PERIOD: Duration = Duration::from_mins(1);

/// Sends 100,000 requests at `load` times the limit. Returns the mean relative error of the
/// counter's estimate, and how often the estimate and the true count were on different sides of the
/// limit.
fn errors(load: f64, seed: u64) -> (f64, usize) {
    // Give the limiter such a high limit that it denies nothing, so that `remaining` reveals its
    // estimate.
    const NEVER: u32 = 250_000;
    let (counter, clock) = crate::manual(&format!("sliding {NEVER}/min"));
    let mut random = Random::seeded(seed);
    let mut log = VecDeque::new();
    let mut error = 0.0;
    let mut wrong = 0;
    let mut time = 0.0;
    let mean = PERIOD.as_secs_f64() / (f64::from(LIMIT) * load);
    let requests = 100_000;

    for _ in 0..requests {
        time -= mean * (1.0 - random.fraction()).ln();
        let now = Nanos::from_duration(Duration::from_secs_f64(time));
        clock.set(now);

        let estimate = NEVER - counter.check("all").remaining();
        log.push_back(now);
        while log.front().is_some_and(|then| now.saturating_duration_since(*then) >= PERIOD) {
            log.pop_front();
        }

        let truth = u32::try_from(log.len()).expect("few");
        error += f64::from(estimate.abs_diff(truth)) / f64::from(truth);
        wrong += usize::from((estimate > LIMIT) != (truth > LIMIT));
    }

    (error / f64::from(requests), wrong)
}

#[test]
fn the_sliding_window_estimate_has_a_mean_error_below_5_percent() {
    for load in [0.8, 1.0, 1.5, 3.0] {
        let (error, _) = errors(load, 7);
        assert!(error < 0.05, "load {load}: {error}");
        assert!(error > 0.005, "load {load}: {error}, it is an estimate");
    }
}

#[test]
fn the_sliding_window_estimate_misjudges_requests_only_at_a_load_near_the_limit() {
    for (load, is_near) in [(0.5, false), (1.0, true), (3.0, false)] {
        let (_, wrong) = errors(load, 7);
        assert_eq!(wrong > 0, is_near, "load {load}: {wrong}");
    }
}
