//! Tests the delays that a `Backoff` produces, and how it is parsed from and formatted as a string.

use std::collections::HashSet;
use std::time::Duration;

use proptest::prelude::*;
use voussoir_breaker::{Backoff, CircuitBreaker, ManualClock};

use crate::common::SECOND;

#[test]
fn a_parsed_backoff_gives_the_expected_delays() {
    for (text, expected) in [
        ("5m", [300; 6]),
        ("fixed 5s cap 2s", [2; 6]),
        ("exponential 10s", [10, 10, 20, 40, 60, 60]),
        ("exponential 10s cap 1h", [10, 10, 20, 40, 80, 3600]),
        ("exponential 8s factor 1.5", [8, 8, 12, 18, 27, 60]),
        ("exponential 8s factor 1", [8; 6]),
        ("exponential 0s factor inf", [0; 6]),
        ("exponential 2m", [120; 6]),
        ("steps 1s 5s 5m", [1, 1, 5, 300, 300, 300]),
    ] {
        let backoff: Backoff = text.parse().unwrap();
        assert_eq!(
            [0, 1, 2, 3, 4, u32::MAX].map(|failures| backoff.delay(failures).as_secs()),
            expected,
            "{text}"
        );
    }
}

/// Jitter must neither exceed the cap, as it did in agenda/agenda#1748, nor vanish there. If
/// symmetric jitter is simply clamped to the cap, half of all clients wait for exactly the cap, and
/// so retry at the same moment.
#[test]
fn delays_and_breaker_open_times_keep_their_jitter_at_the_cap_without_exceeding_the_cap() {
    let backoff = Backoff::exponential(100 * SECOND).cap(10 * SECOND).jitter();
    let open_time = |_| {
        let breaker = CircuitBreaker::builder().consecutive_failures(1).open_for(backoff.clone());
        let breaker = breaker.clock(&ManualClock::new()).build().unwrap();
        breaker.try_acquire().unwrap().failure();
        breaker.try_acquire().unwrap_err().retry_after().unwrap()
    };
    let delays: HashSet<_> = (0..1_000).map(|_| backoff.delay(20)).collect();

    for times in [delays, (0..1_000).map(open_time).collect()] {
        assert!(times.len() > 990);
        assert!(times.iter().all(|time| (5 * SECOND..=10 * SECOND).contains(time)));
        assert!(
            (5..10)
                .all(|second| times.iter().filter(|time| time.as_secs() == second).count() > 120)
        );
    }
}

#[test]
fn a_parse_error_gives_the_position_of_the_invalid_word() {
    for (text, word) in [
        ("", 1),
        ("linear 1s", 1),
        ("fixed", 2),
        ("steps soon", 2),
        ("1s cap", 3),
        ("fixed 1s factor 2", 3),
        ("exponential 1s factor 0.5", 4),
        ("exponential 1s factor NaN", 4),
        ("fixed 1s full jitter", 3),
    ] {
        let error = text.parse::<Backoff>().unwrap_err().to_string();
        assert!(error.contains(&format!("at word {word}: expected")), "{error}");
    }
    assert!(Backoff::steps([]).is_err());
}

proptest! {
    #[test]
    fn exponential_delays_start_at_the_first_delay_and_never_shrink(
        first: Duration,
        factor in prop_oneof![0.0..4.0, prop::num::f64::ANY],
        failures in 1..200_u32,
    ) {
        let backoff = Backoff::exponential(first).factor(factor).cap(Duration::MAX);
        prop_assert_eq!(backoff.delay(1), first);
        prop_assert!(backoff.delay(failures) <= backoff.delay(failures + 1));
        prop_assert_eq!(backoff.to_string().parse(), Ok(backoff));
    }

    #[test]
    fn any_backoff_round_trips_through_text_and_obeys_its_cap(
        first: Duration,
        cap: Duration,
        failures: u32,
    ) {
        for backoff in
            [first.into(), Backoff::exponential(first), Backoff::steps([cap, first]).unwrap()]
        {
            let capped = backoff.clone().cap(cap).jitter();
            prop_assert!(capped.delay(failures) <= cap);
            prop_assert_eq!(capped.to_string().parse(), Ok(capped));
            prop_assert_eq!(backoff.to_string().parse(), Ok(backoff));
        }
    }
}
