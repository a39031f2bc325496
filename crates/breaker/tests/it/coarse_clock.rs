//! Tests breakers whose clock is inexact. Most use a coarse clock that lags as far behind as it is
//! allowed to.

use std::time::Duration;

use proptest::prelude::*;
use voussoir_breaker::{BreakerState, CircuitBreaker, Clock, ManualClock, Outcome};

use crate::common::{MS, SECOND, build, trip};

const LAG: Duration = Duration::from_millis(32);

fn coarse(clock: &ManualClock) -> Clock {
    Clock::from(clock).with_tick(LAG, LAG)
}

proptest! {
    /// Each step waits for some microseconds, and then makes calls that all succeed or all fail.
    #[test]
    fn the_coarse_clock_changes_no_decision_and_no_count(
        open_millis in 1..200_u32,
        steps in prop::collection::vec((0..50_000_u64, 1..15_u32, any::<bool>()), 1..60),
    ) {
        let options = CircuitBreaker::builder()
            .failure_rate(0.5)
            .consecutive_failures(12)
            .window(3_600 * SECOND)
            .open_for(open_millis * MS);
        let (exact, clock) = build(options.clone());
        let lagging = options.clock(coarse(&clock)).build().unwrap();

        for (micros, calls, is_success) in steps {
            clock.advance(Duration::from_micros(micros));
            let outcome = if is_success { Outcome::Success } else { Outcome::Failure };

            for _ in 0..calls {
                // Call `stats` only because it takes the breaker's lock. That keeps `exact` off its
                // lock-free fast path, so that its state machine handles every outcome.
                exact.stats();

                match (exact.try_acquire(), lagging.try_acquire()) {
                    (Ok(one), Ok(other)) => {
                        one.finish(outcome);
                        other.finish(outcome);
                    }
                    (Err(one), Err(other)) => {
                        let needed = one.retry_after().unwrap();
                        prop_assert!(
                            (needed..=needed + LAG).contains(&other.retry_after().unwrap())
                        );
                    }
                    decisions => prop_assert!(false, "{decisions:?}"),
                }
            }
        }

        // Leave `usual_gap` out of the comparison. `lagging` computes that statistic from the
        // coarse timestamps of successful calls, so the two breakers can disagree about it.
        let mut stats = lagging.stats();
        stats.usual_gap = exact.stats().usual_gap;
        prop_assert_eq!(stats, exact.stats());
    }
}

#[test]
fn successes_count_even_if_the_failure_rate_window_is_shorter_than_a_clock_tick() {
    let clock = ManualClock::new();
    let options = CircuitBreaker::builder().failure_rate(0.5).min_calls(1).window(10 * MS);
    let breaker = options.clock(coarse(&clock)).build().unwrap();

    for _ in 0..20 {
        clock.advance(15 * MS);
        for outcome in [Outcome::Success, Outcome::Success, Outcome::Failure] {
            breaker.try_acquire().unwrap().finish(outcome);
        }
        assert_eq!(breaker.state(), BreakerState::Closed);
    }
}

#[test]
fn would_admit_and_try_acquire_agree_after_the_clock_was_set_back() {
    let (breaker, clock) = build(CircuitBreaker::builder().open_for(5 * SECOND));
    trip(&breaker, &clock);

    // Setting the clock back restarts the time for which the breaker stays open.
    clock.set(clock.now().saturating_sub(SECOND));
    assert!(!breaker.would_admit());

    clock.advance(5 * SECOND);
    assert!(breaker.would_admit());
    assert!(breaker.try_acquire().is_ok());
}

#[test]
fn a_successful_probe_does_not_shorten_the_retry_after_of_a_half_open_breaker() {
    let clock = ManualClock::new();
    let options = CircuitBreaker::builder().failure_rate(0.5).min_calls(1).half_open_calls(2);
    let breaker = options.open_for(SECOND).clock(coarse(&clock)).build().unwrap();
    breaker.try_acquire().unwrap().failure();

    clock.advance(SECOND);
    breaker.try_acquire().unwrap().success();
    let _running = breaker.try_acquire().unwrap();
    assert_eq!(breaker.try_acquire().unwrap_err().retry_after(), Some(SECOND));
}
