//! How many calls each backend gets in the long run: exactly its share with an order, and within four
//! standard deviations with random choices. The seeds are fixed.

use std::time::Duration;

use voussoir_balance::{Algorithm, Backend, Balancer, Pick, SlowStart};
use voussoir_core::{ManualClock, Random};

use crate::common::{builder, check, scaled, weighted};

/// Returns the number of calls to each backend. Each call ends before the next one begins.
fn counts(algorithm: Algorithm, weights: &[u32], picks: u64) -> Vec<u64> {
    let builder = Balancer::builder(algorithm).seed(0x5EED).backends(weighted(weights));
    let balancer = builder.build().expect("valid");
    (0..picks).for_each(|_| balancer.pick().expect("a backend").success());
    balancer.backends().iter().map(|backend| backend.calls).collect()
}

fn assert_share(count: u64, picks: u64, share: f64) {
    let mean = picks as f64 * share;
    let deviation = (mean * (1.0 - share)).sqrt();
    let is_close = (count as f64 - mean).abs() <= 4.0 * deviation;
    assert!(is_close, "{count} of {picks}, expected {mean} ± {deviation}");
}

#[test]
fn ordered_algorithms_share_exactly() {
    for algorithm in [Algorithm::RoundRobin, Algorithm::LeastConnections] {
        assert_eq!(counts(algorithm, &[9, 1, 5], 300), [100, 100, 100], "{algorithm}");
    }
    for algorithm in [
        Algorithm::WeightedRoundRobin,
        Algorithm::WeightedLeastConnections,
        Algorithm::IpHash, // without an address
    ] {
        assert_eq!(counts(algorithm, &[9, 1, 5], 300), [180, 20, 100], "{algorithm}");
    }
}

#[test]
fn random_algorithms_share_by_probability() {
    let picks = scaled(100_000);
    for (algorithm, shares) in [
        (Algorithm::Random, [1.0 / 3.0; 3]),
        (Algorithm::WeightedRandom, [5.0 / 16.0, 1.0 / 16.0, 10.0 / 16.0]),
        // Without calls in flight, the first of the two wins.
        (Algorithm::PowerOfTwo, [5.0 / 16.0, 1.0 / 16.0, 10.0 / 16.0]),
    ] {
        for (count, share) in counts(algorithm, &[5, 1, 10], picks).into_iter().zip(shares) {
            assert_share(count, picks, share);
        }
    }
}

#[test]
fn power_of_two_never_picks_the_most_loaded_backend() {
    let balancer = builder(Algorithm::PowerOfTwo, 4).seed(1).build().expect("valid");
    let held: Vec<_> = (0..40).map(|_| balancer.pick_ordered(["2"]).expect("available")).collect();
    (0..10_000).for_each(|_| balancer.pick().expect("a backend").success());
    assert_eq!(balancer.backends()[2].calls, 40);
    drop(held);
    (0..10_000).for_each(|_| balancer.pick().expect("a backend").success());
    assert!(balancer.backends()[2].calls > 2_000);
}

#[test]
fn power_of_two_spreads_calls_evenly() {
    let balancer = builder(Algorithm::PowerOfTwo, 10).seed(1).build().expect("valid");
    let _held: Vec<_> = (0..10_000).map(|_| balancer.pick().expect("a backend")).collect();
    // The distance from the mean is log log n / log 2 + O(1), whatever the number of calls.
    let backends = balancer.backends();
    assert!(backends.iter().all(|backend| backend.in_flight.abs_diff(1_000) <= 8), "{backends:?}");
}

#[test]
fn calls_in_flight_are_proportional_to_the_weights() {
    let weights = [6, 3, 1];
    for algorithm in [Algorithm::WeightedLeastConnections, Algorithm::PowerOfTwo] {
        let builder = Balancer::builder(algorithm).seed(1).backends(weighted(&weights));
        let balancer = builder.build().expect("valid");
        let _held: Vec<_> = (0..1_000).map(|_| balancer.pick().expect("a backend")).collect();
        for (backend, weight) in balancer.backends().iter().zip(weights) {
            let expected = 100 * u64::from(weight);
            assert!(backend.in_flight.abs_diff(expected) <= 12, "{algorithm}: {backend:?}");
        }
    }
}

#[test]
fn ip_hash_shares_addresses_by_weight() {
    let builder = Balancer::builder(Algorithm::IpHash).backends(weighted(&[5, 1, 10]));
    let balancer = builder.build().expect("valid");
    let (picks, mut random) = (scaled(100_000), Random::seeded(1));
    for _ in 0..picks {
        let ip = (random.next_u64() as u32).to_be_bytes();
        balancer.pick_for_ip(ip.into()).expect("a backend").success();
    }
    for (backend, weight) in balancer.backends().iter().zip([5.0, 1.0, 10.0]) {
        // The hash has only 6,271 values.
        assert!((backend.calls as f64 / picks as f64 - weight / 16.0).abs() < 0.01, "{backend:?}");
    }
}

const TIMED: [Algorithm; 2] = [Algorithm::LeastResponseTime, Algorithm::PeakEwma];

/// Makes one call at a time and returns their number by backend. The values of the backends are the
/// durations of their calls in microseconds; calls that take 1 µs fail.
fn timed(algorithm: Algorithm, durations: &[u64], calls: u64) -> Vec<u64> {
    let clock = ManualClock::new();
    let backends = durations.iter().enumerate();
    let backends = backends.map(|(index, duration)| Backend::new(index.to_string(), *duration));
    let builder = Balancer::builder(algorithm).seed(1).clock(clock.clone()).backends(backends);
    let balancer = builder.build().expect("valid");
    for _ in 0..calls {
        let pick = balancer.pick().expect("a backend");
        let duration = *pick.value();
        clock.advance(Duration::from_micros(duration));
        if duration == 1 { pick.failure() } else { pick.success() }
    }
    balancer.backends().iter().map(|backend| backend.calls).collect()
}

#[test]
fn equally_fast_backends_share_equally() {
    for algorithm in TIMED {
        for count in timed(algorithm, &[5_000, 5_000, 5_000], 30_000) {
            assert!(count.abs_diff(10_000) < 500, "{algorithm}: {count}");
        }
    }
}

#[test]
fn a_slow_backend_gets_few_calls_but_is_tried_again() {
    for algorithm in TIMED {
        let counts = timed(algorithm, &[1_000, 50_000, 1_000], 20_000);
        assert!(counts[0] > 6_000 && counts[2] > 6_000, "{algorithm}: {counts:?}");
        assert!((1..1_000).contains(&counts[1]), "{algorithm}: {counts:?}");
    }
}

/// ingress-nginx#9882: a backend that fails at once looks like the fastest.
#[test]
fn a_backend_that_fails_at_once_attracts_no_calls() {
    for algorithm in TIMED {
        let counts = timed(algorithm, &[5_000, 1, 5_000], 10_000);
        assert!(counts[1] <= 10, "{algorithm}: {counts:?}");
    }
}

/// tower#134: a new backend must neither starve nor get all calls before its first response.
#[test]
fn a_single_call_tests_a_new_backend() {
    let clock = ManualClock::new();
    let builder = Balancer::builder(Algorithm::LeastResponseTime).clock(clock.clone());
    let balancer = builder.backend(Backend::new("old", ())).build().expect("valid");
    let call = balancer.pick().expect("old");
    clock.advance(Duration::from_millis(5));
    call.success();
    balancer.replace(Backend::new("new", ()));
    let first = balancer.pick().expect("new");
    assert_eq!(first.id(), "new");
    let held: Vec<Pick<()>> = (0..20).map(|_| balancer.pick().expect("old")).collect();
    assert!(held.iter().all(|pick| pick.id() == "old"));
    clock.advance(Duration::from_millis(5));
    first.success();
    assert_eq!(balancer.pick().expect("new").id(), "new");
}

#[test]
fn slow_start_raises_the_share_of_a_new_backend() {
    let clock = ManualClock::new();
    let slow_start = SlowStart { window: Duration::from_secs(10), ..SlowStart::default() };
    let balancer = builder(Algorithm::RoundRobin, 1).clock(clock.clone()).slow_start(slow_start);
    let balancer = balancer.build().expect("valid");
    let assert_share = |expected: f64| {
        let new = (0..420).filter(|_| balancer.pick().expect("a backend").id() == "new").count();
        let share = new as f64 / (420 - new) as f64;
        assert!((share - expected).abs() < 0.005, "{share}, expected {expected}");
    };
    balancer.replace(Backend::new("new", 1));
    assert_share(0.1);
    clock.advance(Duration::from_secs(5));
    assert_share(0.5);
    clock.advance(Duration::from_secs(5));
    assert_share(1.0);
    // After it recovers, it starts slowly again.
    check(&balancer, "new", "FFFSS");
    assert_share(0.1);
}
