//! How `PeakEwma` measures latency, and how it uses the latency to choose a backend.

use std::f64::consts::E;
use std::time::Duration;

use voussoir_balance::{Algorithm, Clock, Outcome};
use voussoir_core::ManualClock;

use crate::common::{builder, pick_at};

const MS: Duration = Duration::from_millis(1);

#[test]
fn only_peak_ewma_measures_latency() {
    for &algorithm in Algorithm::ALL {
        let balancer = builder(algorithm, 1).clock(&ManualClock::new()).build().expect("valid");
        assert_eq!(balancer.backends()[0].latency, None, "no call has ended");

        pick_at(&balancer, "0").report(Outcome::Success, 500 * MS);
        let expected = (algorithm == Algorithm::PeakEwma).then_some(500 * MS);
        assert_eq!(balancer.backends()[0].latency, expected, "{algorithm}");
    }
}

#[test]
fn latency_is_exact_with_a_coarse_clock() {
    let clock = ManualClock::new();
    let coarse = Clock::from(&clock).with_tick(4 * MS, 32 * MS);
    let balancer = builder(Algorithm::PeakEwma, 1).clock(coarse).build().expect("valid");

    clock.advance(MS);
    let pick = pick_at(&balancer, "0");
    clock.advance(2 * MS);
    pick.success();

    assert_eq!(balancer.backends()[0].latency, Some(2 * MS));
}

#[test]
fn the_mean_latency_rises_immediately_and_decays_with_a_time_constant_of_10_s() {
    let left = 100.0 / E;

    // After a success that took 100 ms, a second call ends 10 s later. Each case gives that call's
    // outcome and latency, and the expected mean afterward, in milliseconds.
    for (outcome, millis, expected) in [
        (Outcome::Ignored, 200, left),
        (Outcome::Success, 200, 200.0),
        (Outcome::Success, 20, left + 20.0 * (1.0 - 1.0 / E)),
        (Outcome::Failure, 200, 200.0),
        (Outcome::TimedOut, 50, 50.0),
        (Outcome::TimedOut, 20, left),
        (Outcome::Abandoned, 50, 50.0),
        (Outcome::Abandoned, 20, left),
    ] {
        let clock = ManualClock::new();
        let balancer = builder(Algorithm::PeakEwma, 1).clock(&clock).build().expect("valid");
        pick_at(&balancer, "0").report(Outcome::Success, 100 * MS);

        clock.advance(Duration::from_secs(10));
        pick_at(&balancer, "0").report(outcome, millis * MS);

        let mean = balancer.backends()[0].latency.expect("a call has ended");
        let error = mean.div_duration_f64(MS) - expected;
        assert!(error.abs() < 0.001, "{outcome:?} after {millis} ms: {mean:?}, not {expected} ms");
    }
}

#[test]
fn peak_ewma_picks_the_backend_with_the_lower_product_of_latency_and_calls_in_flight() {
    let balancer = builder(Algorithm::PeakEwma, 2).clock(&ManualClock::new());
    let balancer = balancer.build().expect("valid");
    let latencies = [10 * MS, 37 * MS];
    pick_at(&balancer, "0").report(Outcome::Success, latencies[0]);
    pick_at(&balancer, "1").report(Outcome::Success, latencies[1]);

    // A backend's cost is its latency times (calls in flight + 1). The two costs would first be
    // equal after 45 calls, so stop before that tie.
    let mut in_flight = [0_u32; 2];
    let mut held = Vec::new();
    for _ in 0..40 {
        let cost = |index: usize| latencies[index] * (in_flight[index] + 1);
        let expected = usize::from(cost(1) < cost(0));

        let pick = balancer.pick().expect("a backend");
        assert_eq!(*pick.value(), expected, "{in_flight:?} in flight");
        in_flight[expected] += 1;
        held.push(pick);
    }
}

#[test]
fn a_backend_that_refuses_immediately_does_not_look_fast() {
    let clock = ManualClock::new();
    let balancer = builder(Algorithm::PeakEwma, 2).clock(&clock).build().expect("valid");

    for _ in 0..3000 {
        let pick = balancer.pick().expect("a backend");
        if pick.id() == "0" {
            pick.finish(Outcome::Refused);
        } else {
            clock.advance(10 * MS);
            pick.success();
        }
    }

    let refused = balancer.backends()[0].calls;
    assert!(refused <= 2, "{refused}");
}
