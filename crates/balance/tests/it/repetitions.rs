//! When a backend has several successes at the same clock reading, the balancer can record the
//! repeats without taking the backend's lock. This shortcut must not change which backends are
//! ejected.

use std::time::Duration;

use proptest::prelude::*;
use test_support::cases;
use voussoir_balance::{Algorithm, Outcome};
use voussoir_core::ManualClock;

use crate::common::{available, builder};

/// The index of a backend, an outcome, and a number of calls.
type Burst = (usize, Outcome, u32);

/// Returns the available backends after each call. The clock advances by `step` between two calls.
fn history(bursts: &[Burst], step: Duration) -> Vec<String> {
    let clock = ManualClock::new();
    let balancer = builder(Algorithm::RoundRobin, 2).clock(&clock).build().expect("valid");
    let mut history = Vec::new();

    for &(backend, outcome, calls) in bursts {
        for _ in 0..calls {
            // The balancer discounts repeated failures for the same key, and tells keys apart by
            // their second candidate. Make that candidate unique, so that every failure counts. It
            // names no real backend, so `backend` gets the call even while it is ejected.
            let candidates = [backend.to_string(), format!("key {}", history.len())];
            balancer.pick_ordered(candidates).expect("healthy").finish(outcome);

            history.push(available(&balancer));
            clock.advance(step);
        }
    }
    history
}

fn burst() -> impl Strategy<Value = Burst> {
    prop_oneof![
        4 => (0..2_usize, Just(Outcome::Failure), 1..9_u32),
        3 => (0..2_usize, Just(Outcome::Success), 1..20_u32),
        1 => (0..2_usize, Just(Outcome::Success), 250..300_u32),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(64, 64)))]

    #[test]
    fn ejections_are_the_same_whether_or_not_the_clock_advances_between_calls(
        bursts in prop::collection::vec(burst(), 1..20),
    ) {
        prop_assert_eq!(
            history(&bursts, Duration::ZERO),
            history(&bursts, Duration::from_nanos(1))
        );
    }
}
