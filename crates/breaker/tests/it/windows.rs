//! The windows of circuit breakers: calls, time, consecutive failures, and slow calls.

use std::time::Duration;

use voussoir_breaker::{
    BreakerState, CircuitBreaker, CircuitBreakerBuilder, ManualClock, Nanos, Window,
};

type Breaker = CircuitBreaker<ManualClock>;

const SEC: Duration = Duration::from_secs(1);
const MS: Duration = Duration::from_millis(1);

fn build(builder: CircuitBreakerBuilder) -> (Breaker, ManualClock) {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1_000));
    (builder.clock(clock.clone()).build().expect("valid"), clock)
}

fn builder() -> CircuitBreakerBuilder {
    CircuitBreaker::builder()
}

/// Makes one call per letter, `S` or `F`. Each takes `time`.
fn timed(breaker: &Breaker, clock: &ManualClock, outcomes: &str, time: Duration) {
    for outcome in outcomes.chars() {
        let permit = breaker.try_acquire().expect("permitted");
        clock.advance(time);
        if outcome == 'S' { permit.success() } else { permit.failure() }
    }
}

fn calls(breaker: &Breaker, outcomes: &str) {
    timed(breaker, &ManualClock::new(), outcomes, Duration::ZERO);
}

/// Returns the number of calls, failures, and slow calls in the window.
fn counts(breaker: &Breaker) -> (u32, u32, u32) {
    let stats = breaker.stats();
    (stats.calls, stats.failures, stats.slow)
}

/// Opens if 50% of at least 5 calls in 20 s failed or took longer than 4 s.
fn slow() -> (Breaker, ManualClock) {
    let slow = builder().slow_calls(0.5, 4 * SEC).window(Window::Time(20 * SEC)).min_calls(5);
    build(slow.half_open_calls(4).open_for(5 * SEC))
}

/// [3]
#[test]
fn slow_calls_open_the_breaker_even_if_they_succeed() {
    for window in [Window::Time(60 * SEC), Window::Calls(20), Window::Calls(100)] {
        let (breaker, clock) =
            build(builder().slow_calls(0.5, 4 * SEC).window(window).min_calls(5));
        timed(&breaker, &clock, "FS", 5 * SEC);
        timed(&breaker, &clock, "FS", 100 * MS);
        assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (4, 2, 2)));
        let stats = breaker.stats();
        assert!(
            (stats.slow_rate() - 0.5).abs() < 1e-9 && (stats.failure_rate() - 0.5).abs() < 1e-9
        );
        timed(&breaker, &clock, "S", 5 * SEC);
        assert_eq!(breaker.state(), BreakerState::Open, "{window:?}");
    }
}

#[test]
fn the_limit_for_slow_calls_is_exclusive() {
    let (breaker, clock) = slow();
    timed(&breaker, &clock, "S", 4 * SEC);
    assert_eq!(counts(&breaker), (1, 0, 0));
    timed(&breaker, &clock, "S", 4 * SEC + Duration::from_nanos(1));
    assert_eq!(counts(&breaker), (2, 0, 1));
}

/// [7]
#[test]
fn slow_half_open_calls_open_the_breaker_again() {
    let (breaker, clock) = slow();
    calls(&breaker, "FFFFF");
    clock.advance(5 * SEC);
    timed(&breaker, &clock, "S", 5 * SEC);
    assert_eq!(breaker.state(), BreakerState::HalfOpen);
    timed(&breaker, &clock, "S", 5 * SEC);
    assert_eq!(breaker.state(), BreakerState::Open, "two of four are 50%");

    clock.advance(20 * SEC);
    timed(&breaker, &clock, "SS", SEC);
    timed(&breaker, &clock, "S", 5 * SEC);
    assert_eq!(breaker.state(), BreakerState::HalfOpen, "the fourth call may be slow as well");
    timed(&breaker, &clock, "S", SEC);
    assert_eq!(breaker.state(), BreakerState::Closed);
}

/// [13]
#[test]
fn slow_calls_leave_the_window() {
    let (breaker, clock) =
        build(builder().slow_calls(1.0, 4 * SEC).failure_rate(1.0).window(Window::Calls(2)));
    timed(&breaker, &clock, "S", 5 * SEC);
    assert_eq!(counts(&breaker), (1, 0, 1));
    timed(&breaker, &clock, "SS", SEC);
    assert_eq!(counts(&breaker), (2, 0, 0));
}

/// [14]
#[test]
fn calls_leave_a_window_of_time() {
    let (breaker, clock) =
        build(builder().slow_calls(1.0, 400 * MS).failure_rate(1.0).window(Window::Time(5 * SEC)));
    calls(&breaker, "F");
    clock.advance(100 * MS);
    calls(&breaker, "S");
    clock.advance(200 * MS);
    timed(&breaker, &clock, "F", 500 * MS);
    clock.advance(3_990 * MS);
    assert_eq!(counts(&breaker), (3, 2, 1), "at 4.79 s");
    clock.advance(SEC);
    assert_eq!(counts(&breaker), (0, 0, 0), "at 5.79 s");
    timed(&breaker, &clock, "SS", 500 * MS);
    timed(&breaker, &clock, "SSS", 100 * MS);
    assert_eq!(counts(&breaker), (5, 0, 2));
    assert!((breaker.stats().slow_rate() - 0.4).abs() < 1e-9);
}

/// [24]
#[test]
fn a_window_of_time_slides() {
    let (breaker, clock) = build(builder().failure_rate(1.0).window(Window::Time(10 * SEC)));
    for pairs in [1, 2, 3, 4, 5, 5, 5, 5] {
        calls(&breaker, "SF");
        assert_eq!(counts(&breaker), (2 * pairs, pairs, 0));
        clock.advance(2 * SEC);
    }
    clock.advance(10 * SEC);
    assert_eq!(counts(&breaker), (0, 0, 0));
}

/// [19]
#[test]
fn calls_that_left_the_window_do_not_open_the_breaker() {
    let at_once = Duration::from_nanos(1);
    let builder = builder().window(Window::Time(200 * MS)).min_calls(3).half_open_calls(3);
    let (breaker, clock) = build(builder.open_for(at_once).open_growth(1.0));
    calls(&breaker, "FS");
    clock.advance(210 * MS);
    calls(&breaker, "FS");
    clock.advance(50 * MS);
    calls(&breaker, "S");
    assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (3, 1, 0)));
    calls(&breaker, "F");
    assert_eq!(breaker.state(), BreakerState::Open);
    clock.advance(at_once);
    calls(&breaker, "F");
    assert_eq!(breaker.state(), BreakerState::HalfOpen);
    calls(&breaker, "F");
    assert_eq!(breaker.state(), BreakerState::Open);
    clock.advance(at_once);
    calls(&breaker, "SS");
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[test]
fn a_success_can_open_the_breaker_after_others_left_the_window() {
    let (breaker, clock) = build(builder().window(Window::Time(16 * SEC)).min_calls(4));
    calls(&breaker, "SSSS");
    clock.advance(8 * SEC);
    calls(&breaker, "FFF");
    assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (7, 3, 0)));
    clock.advance(8 * SEC);
    assert_eq!(counts(&breaker), (3, 3, 0));
    calls(&breaker, "S");
    assert_eq!(breaker.state(), BreakerState::Open, "three of four calls failed");
}

#[test]
fn a_closed_breaker_starts_with_an_empty_window() {
    let (breaker, clock) = build(
        builder().window(Window::Time(100 * SEC)).min_calls(4).half_open_calls(1).open_for(SEC),
    );
    let late = breaker.try_acquire().expect("closed");
    calls(&breaker, "FFFF");
    clock.advance(SEC);
    calls(&breaker, "S");
    assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (0, 0, 0)));
    late.failure();
    assert_eq!(counts(&breaker), (0, 0, 0), "the outcome belongs to an earlier state");
    calls(&breaker, "FFF");
    assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (3, 3, 0)));
}

#[test]
fn a_clock_that_is_set_back_neither_empties_nor_freezes_a_window() {
    let (breaker, clock) = build(builder().failure_rate(1.0).window(Window::Time(16 * SEC)));
    calls(&breaker, "FS");
    clock.set(clock.now().saturating_sub(Duration::from_secs(10 * 60)));
    calls(&breaker, "F");
    assert_eq!(counts(&breaker), (3, 2, 0));
    clock.advance(16 * SEC);
    assert_eq!(counts(&breaker), (0, 0, 0));
}

/// [15]
#[test]
fn consecutive_failures_are_consecutive() {
    let (breaker, _) = build(builder().consecutive_failures(3));
    calls(&breaker, "FSFF");
    assert_eq!(breaker.state(), BreakerState::Closed);
    calls(&breaker, "F");
    assert_eq!(breaker.state(), BreakerState::Open);

    let (breaker, _) = build(builder().consecutive_failures(2));
    calls(&breaker, &"SF".repeat(20));
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[test]
fn more_consecutive_failures_than_fit_into_a_word_count() {
    let (breaker, _) = build(builder().consecutive_failures(1_000));
    calls(&breaker, &"F".repeat(999));
    calls(&breaker, "S");
    calls(&breaker, &"F".repeat(999));
    assert_eq!(breaker.state(), BreakerState::Closed);
    calls(&breaker, "F");
    assert_eq!(breaker.state(), BreakerState::Open);
}

/// [15]
#[test]
fn a_number_of_failures_does_not_wait_for_a_full_window() {
    let (breaker, _) = build(builder().failure_count(2).window(3));
    calls(&breaker, "FSF");
    assert_eq!(breaker.state(), BreakerState::Open);

    let (breaker, _) = build(builder().failure_count(3).window(4));
    calls(&breaker, &"SF".repeat(20));
    assert_eq!(breaker.state(), BreakerState::Closed);
}

/// [17]
#[test]
fn the_counts_are_those_of_the_last_calls() {
    let (breaker, _) = build(builder().failure_count(5).window(10));
    calls(&breaker, "SFSFSFS");
    assert_eq!(counts(&breaker), (7, 3, 0));
    calls(&breaker, "SSSFSSSFSSSFSSS");
    assert_eq!(counts(&breaker), (10, 2, 0));
}

/// [26] recloser decides one call late.
#[test]
fn a_window_of_many_calls_slides() {
    let (breaker, _) = build(builder().window(Window::Calls(200)).min_calls(200));
    calls(&breaker, &"SF".repeat(99));
    assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (198, 99, 0)));
    calls(&breaker, "SS");
    assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (200, 99, 0)));
    calls(&breaker, &"S".repeat(10_000));
    assert_eq!(counts(&breaker), (200, 0, 0));
    calls(&breaker, &"F".repeat(99));
    assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (200, 99, 0)));
    calls(&breaker, "F");
    assert_eq!(breaker.state(), BreakerState::Open);
}

#[test]
fn late_outcomes_count_in_no_window() {
    for window in [Window::Calls(61), Window::Calls(62), Window::Time(60 * SEC)] {
        let (breaker, _) = build(builder().window(window).min_calls(5));
        let late: Vec<_> = (0..1_000).map(|_| breaker.try_acquire().expect("closed")).collect();
        calls(&breaker, "FFFFF");
        breaker.reset();
        for (index, permit) in late.into_iter().enumerate() {
            if index % 2 == 0 { permit.success() } else { permit.failure() }
        }
        assert_eq!(
            (breaker.state(), counts(&breaker)),
            (BreakerState::Closed, (0, 0, 0)),
            "{window:?}"
        );
        calls(&breaker, "FFFF");
        assert_eq!(
            (breaker.state(), counts(&breaker)),
            (BreakerState::Closed, (4, 4, 0)),
            "{window:?}"
        );
        calls(&breaker, "F");
        assert_eq!(breaker.state(), BreakerState::Open, "{window:?}");
    }
}

/// A window that was emptied while it was empty must not accept late outcomes.
#[test]
fn late_outcomes_do_not_enter_a_new_empty_window() {
    let (breaker, _) = build(builder().window(2));
    let late = breaker.try_acquire().expect("closed");
    breaker.reset();
    late.failure();
    calls(&breaker, "F");
    assert_eq!((breaker.state(), counts(&breaker)), (BreakerState::Closed, (1, 1, 0)));
}
