//! When circuit breakers open, admit calls, and close.

#![allow(clippy::unchecked_time_subtraction, reason = "a test may panic")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use voussoir_breaker::{
    BreakerError, BreakerState, CircuitBreaker, CircuitBreakerBuilder, ManualClock, Nanos, Outcome,
    Permit, Window,
};

use crate::common::{Events, Sim};

type Breaker = CircuitBreaker<ManualClock>;

const SEC: Duration = Duration::from_secs(1);
const OPEN_FOR: Duration = Duration::from_secs(5);

/// One of each kind.
const WINDOWS: [Window; 3] =
    [Window::Calls(20), Window::Calls(100), Window::Time(Duration::from_secs(20))];

fn build(builder: CircuitBreakerBuilder) -> (Breaker, ManualClock) {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1_000));
    (builder.clock(clock.clone()).build().expect("valid"), clock)
}

/// Opens at 50% of at least 5 calls, for 5 s. Admits 4 half-open calls.
fn by_rate() -> CircuitBreakerBuilder {
    let builder = CircuitBreaker::builder().window(20).min_calls(5).half_open_calls(4);
    builder.open_for(OPEN_FOR).open_growth(1.0)
}

/// Opens after 3 failures in a row, for 5 s. Admits 1 half-open call.
fn in_a_row() -> CircuitBreakerBuilder {
    CircuitBreaker::builder().consecutive_failures(3).half_open_calls(1).open_for(OPEN_FOR)
}

/// Makes one call per letter: `S` succeeds, `F` fails, `T` times out, `R` is refused, `I` is
/// ignored, and `C` is canceled.
fn calls(breaker: &Breaker, outcomes: &str) {
    for outcome in outcomes.chars() {
        end(breaker.try_acquire().expect("admitted"), outcome);
    }
}

fn end(permit: Permit<'_, Breaker>, outcome: char) {
    match outcome {
        'S' => permit.success(),
        'F' => permit.failure(),
        'T' => permit.finish(Outcome::TimedOut),
        'R' => permit.finish(Outcome::Refused),
        'I' => permit.ignore(),
        'C' => drop(permit),
        other => unreachable!("unknown outcome: {other}"),
    }
}

fn half_open() -> (Breaker, ManualClock) {
    let (breaker, clock) = build(by_rate());
    calls(&breaker, "FFFFF");
    clock.advance(OPEN_FOR);
    (breaker, clock)
}

fn retry_after(breaker: &Breaker) -> Duration {
    breaker.try_acquire().expect_err("open").retry_after().expect("not isolated")
}

/// [1]
#[test]
fn a_success_that_completes_the_minimum_can_open_the_breaker() {
    for window in WINDOWS {
        let (breaker, _) = build(by_rate().window(window));
        calls(&breaker, "FFFS");
        assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::Closed, 4));
        calls(&breaker, "S");
        assert_eq!(breaker.state(), BreakerState::Open, "{window:?}");
        assert!(breaker.try_acquire().is_err());
    }
}

/// [2]
#[test]
fn the_failure_rate_is_inclusive() {
    for window in WINDOWS {
        let (breaker, clock) = build(by_rate().window(window));
        for outcome in ["S", "S", "S", "F", "F"] {
            calls(&breaker, outcome);
            clock.advance(SEC);
        }
        let stats = breaker.stats();
        assert_eq!((stats.state, stats.calls, stats.failures), (BreakerState::Closed, 5, 2));
        calls(&breaker, "F");
        assert_eq!(breaker.state(), BreakerState::Open, "{window:?}");
    }
}

#[test]
fn failures_and_timeouts_count_and_refusals_do_not() {
    let (breaker, _) = build(by_rate());
    calls(&breaker, "RRRRRIIIIICCCCCSTF");
    let stats = breaker.stats();
    assert_eq!((stats.calls, stats.failures), (3, 2));
}

/// [4]
#[test]
fn an_open_breaker_refuses_calls_until_the_exact_nanosecond() {
    let (breaker, clock) = build(by_rate());
    calls(&breaker, "FFFFF");
    clock.advance(OPEN_FOR - Duration::from_nanos(1));
    assert_eq!(retry_after(&breaker), Duration::from_nanos(1));
    assert!(!breaker.would_admit());
    clock.advance(Duration::from_nanos(1));
    assert!(breaker.would_admit());
    assert!(breaker.try_acquire().is_ok());
    assert_eq!(breaker.state(), BreakerState::HalfOpen);
}

/// [6], Polly#216, opossum#119
#[test]
fn a_half_open_breaker_admits_the_exact_number_of_calls() {
    let (breaker, clock) = half_open();
    let mut permits: Vec<_> = (0..4).map(|_| breaker.try_acquire().expect("admitted")).collect();
    assert!((0..9).all(|_| breaker.try_acquire().is_err()));
    assert!(!breaker.would_admit());
    permits.pop().expect("four").ignore();
    assert!(breaker.would_admit());
    permits.push(breaker.try_acquire().expect("replaces the ignored call"));
    assert!(breaker.try_acquire().is_err());

    permits.drain(..2).for_each(Permit::failure);
    assert_eq!(breaker.state(), BreakerState::Open);
    clock.advance(OPEN_FOR);
    let again: Vec<_> = (0..4).map(|_| breaker.try_acquire().expect("admitted")).collect();
    assert!(breaker.try_acquire().is_err());
    // Permits of the last half-open state admit no other calls.
    drop(permits);
    assert!(breaker.try_acquire().is_err());
    drop(again);
}

/// [7], [8]
#[test]
fn a_half_open_breaker_decides_as_soon_as_the_result_is_certain() {
    for (outcomes, state) in [
        ("FF", BreakerState::Open),
        ("FSF", BreakerState::Open),
        ("SSF", BreakerState::HalfOpen),
        ("SSFF", BreakerState::Open),
        ("SSS", BreakerState::Closed),
        ("FSSS", BreakerState::Closed),
        ("IIIICCCCSS", BreakerState::HalfOpen),
        ("IIIICCCCSSICS", BreakerState::Closed),
    ] {
        let (breaker, _) = half_open();
        calls(&breaker, outcomes);
        assert_eq!(breaker.state(), state, "{outcomes}");
    }
}

/// [16], [25]
#[test]
fn a_number_of_successes_can_close_the_breaker() {
    for (successes, of, outcomes, state) in [
        (3, 3, "SS", BreakerState::HalfOpen),
        (3, 3, "SSS", BreakerState::Closed),
        (3, 3, "SSF", BreakerState::Open),
        (3, 4, "SFS", BreakerState::HalfOpen),
        (3, 4, "SFSF", BreakerState::Open),
        (2, 4, "SFF", BreakerState::HalfOpen),
        (2, 4, "SFFF", BreakerState::Open),
        (2, 3, "FSF", BreakerState::Open),
        (2, 3, "FISIS", BreakerState::Closed),
    ] {
        let builder = in_a_row().half_open_calls(of).half_open_successes(successes);
        let (breaker, clock) = build(builder);
        calls(&breaker, "FFF");
        clock.advance(OPEN_FOR);
        calls(&breaker, outcomes);
        assert_eq!(breaker.state(), state, "{successes} of {of}: {outcomes}");
    }
}

/// R4j#935, Polly#1979: a call that never ended kept a breaker half-open for days.
#[test]
fn half_open_calls_that_never_end_are_replaced() {
    let (breaker, clock) = half_open();
    (0..4).for_each(|_| std::mem::forget(breaker.try_acquire().expect("admitted")));
    assert_eq!(retry_after(&breaker), OPEN_FOR);
    clock.advance(OPEN_FOR);
    let again: Vec<_> = (0..4).map(|_| breaker.try_acquire().expect("admitted")).collect();
    assert!(breaker.try_acquire().is_err());
    drop(again);
}

/// [5], [22]
#[test]
fn the_open_time_grows_until_the_breaker_closes() {
    let (breaker, clock) = build(in_a_row().open_growth(2.0).max_open_for(60 * SEC));
    calls(&breaker, "FFF");
    for seconds in [5, 10, 20, 40, 60, 60] {
        assert_eq!(retry_after(&breaker), seconds * SEC);
        clock.advance(seconds * SEC);
        calls(&breaker, "F");
    }
    assert_eq!(breaker.stats().reopenings, 6);
    clock.advance(60 * SEC);
    calls(&breaker, "SFFF");
    assert_eq!((retry_after(&breaker), breaker.stats().reopenings), (OPEN_FOR, 0));
}

#[test]
fn jitter_spreads_open_times_evenly() {
    let mut times: Vec<Duration> = (0..1_000)
        .map(|seed| {
            let (breaker, _) = build(in_a_row().open_jitter(0.2).seed(seed));
            calls(&breaker, "FFF");
            retry_after(&breaker)
        })
        .collect();
    times.sort_unstable();
    assert!(times[0] >= 4 * SEC && times[999] <= 6 * SEC, "{:?} … {:?}", times[0], times[999]);
    // Each tenth of the range has about 100 of 1,000 times. Five standard deviations are 47.
    for tenth in 0..10 {
        let from = 4 * SEC + SEC / 5 * tenth;
        let within = times.iter().filter(|time| (from..from + SEC / 5).contains(time)).count();
        assert!((53..=147).contains(&within), "{within} from {from:?}");
    }
}

/// [21] Polly's break duration overflowed.
#[test]
fn the_longest_open_times_do_not_overflow() {
    let most = Duration::MAX;
    let builder = in_a_row().open_for(most).open_growth(1_000.0).max_open_for(most);
    let (breaker, clock) = build(builder.open_jitter(1.0).half_open_for(SEC));
    calls(&breaker, "FFF");
    assert!(retry_after(&breaker) > Duration::from_secs(24 * 365 * 500 * 3600));
    breaker.trip_for(Duration::ZERO);
    clock.advance(Duration::from_nanos(1));
    assert!(breaker.try_acquire().is_ok());
}

#[test]
fn a_ramp_up_admits_a_growing_share() {
    let (breaker, clock) = build(in_a_row().ramp_up(100 * SEC).seed(1));
    calls(&breaker, "FFF");
    clock.advance(OPEN_FOR);
    calls(&breaker, "S");
    assert_eq!(breaker.state(), BreakerState::RampingUp);
    // Five standard deviations of 10,000 calls are at most 250.
    for (seconds, share) in [(0, 0.1), (5, 0.1), (25, 0.25), (50, 0.5), (90, 0.9)] {
        clock.set(Nanos::from_secs(1_005 + seconds));
        let passed = (0..10_000).filter(|_| breaker.try_acquire().is_ok()).count();
        assert!(((passed as f64) - 10_000.0 * share).abs() < 250.0, "{passed} after {seconds} s");
    }
    clock.set(Nanos::from_secs(1_105));
    let generation = breaker.stats().generation;
    calls(&breaker, "S");
    assert_eq!((breaker.state(), breaker.stats().generation), (BreakerState::Closed, generation));
}

#[test]
fn a_breaker_can_open_during_the_ramp_up() {
    let (breaker, clock) = build(in_a_row().ramp_up(100 * SEC).seed(1));
    calls(&breaker, "FFF");
    clock.advance(OPEN_FOR);
    calls(&breaker, "S");
    let mut failed = 0;
    while breaker.state() == BreakerState::RampingUp {
        if let Ok(permit) = breaker.try_acquire() {
            permit.failure();
            failed += 1;
        }
    }
    assert_eq!((breaker.state(), failed), (BreakerState::Open, 3));
}

/// [23]
#[test]
fn a_late_failure_does_not_extend_the_open_time() {
    let (breaker, clock) = build(by_rate());
    let late = breaker.try_acquire().expect("closed");
    calls(&breaker, "FFFFF");
    let generation = breaker.stats().generation;
    clock.advance(3 * SEC);
    late.failure();
    assert_eq!(breaker.stats().generation, generation);
    clock.advance(2 * SEC);
    assert!(breaker.try_acquire().is_ok());
}

/// Polly#217, Polly#218, and every other breaker whose source we read.
#[test]
fn outcomes_of_an_earlier_state_do_not_count() {
    for outcome in ['S', 'F', 'I', 'C'] {
        let (breaker, clock) = build(by_rate());
        let late: Vec<_> = (0..1_000).map(|_| breaker.try_acquire().expect("closed")).collect();
        calls(&breaker, "FFFFF");
        clock.advance(OPEN_FOR);
        let call = breaker.try_acquire().expect("half-open");
        for permit in late {
            end(permit, outcome);
        }
        let stats = breaker.stats();
        assert_eq!((stats.state, stats.calls, stats.failures), (BreakerState::HalfOpen, 0, 0));
        call.success();
        calls(&breaker, "SS");
        assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::Closed, 0));
    }
}

/// [30]
#[test]
fn a_panic_counts_as_a_failure() {
    let (breaker, clock) = build(by_rate());
    for _ in 0..5 {
        let call = || breaker.call(|| -> Result<(), ()> { panic!("in the call") });
        assert!(catch_unwind(AssertUnwindSafe(call)).is_err());
    }
    assert_eq!(retry_after(&breaker), OPEN_FOR);
    clock.advance(OPEN_FOR);
    calls(&breaker, "SSS");
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[test]
fn a_clock_that_jumps_neither_opens_nor_locks_a_breaker() {
    let (breaker, clock) = build(by_rate());
    calls(&breaker, "FFFFF");
    clock.set(clock.now().saturating_sub(Duration::from_secs(15 * 60)));
    assert_eq!(retry_after(&breaker), OPEN_FOR, "the open time starts again");
    clock.set(Nanos::MAX);
    calls(&breaker, "FF");
    assert_eq!(breaker.state(), BreakerState::Open);
    clock.set(Nanos::ZERO);
    assert_eq!(retry_after(&breaker), OPEN_FOR);
    clock.advance(OPEN_FOR);
    assert!(breaker.try_acquire().is_ok());
}

#[test]
fn calls_count_by_their_results() {
    let (breaker, _) = build(by_rate());
    assert_eq!(breaker.call(|| Ok::<_, ()>(7)), Ok(7));
    for _ in 0..4 {
        assert_eq!(breaker.call(|| Err::<(), _>("no")), Err(BreakerError::Inner("no")));
    }
    let refused = breaker.call(|| -> Result<(), ()> { unreachable!("the breaker is open") });
    assert_eq!(refused.expect_err("open").retry_after(), Some(OPEN_FOR));
}

#[test]
fn a_future_that_is_dropped_does_not_count() {
    let (breaker, _) = half_open();
    let sim = Sim::new();
    for _ in 0..10 {
        let call = breaker.call_async(std::future::pending::<Result<(), ()>>);
        assert!(crate::common::poll(std::pin::pin!(call)).is_pending());
        assert_eq!(breaker.state(), BreakerState::HalfOpen);
    }
    for _ in 0..3 {
        assert_eq!(sim.block_on(breaker.call_async(async || Ok::<_, ()>(7))), Ok(7));
    }
    assert_eq!(breaker.state(), BreakerState::Closed);
}

#[test]
fn messages_have_no_more_than_milliseconds() {
    let (breaker, clock) = build(by_rate());
    calls(&breaker, "FFFFF");
    clock.advance(Duration::from_nanos(1_234_567));
    let open = breaker.try_acquire().expect_err("open");
    assert_eq!(open.to_string(), "circuit breaker open; retry after 4s999ms");
    breaker.isolate();
    let open = breaker.try_acquire().expect_err("isolated");
    assert_eq!((open.retry_after(), &*open.to_string()), (None, "circuit breaker isolated"));
}

#[test]
fn refusals_are_reported_and_admissions_are_not() {
    let events = Events::default();
    let (breaker, _) = build(in_a_row().observer(events.observer()));
    calls(&breaker, "SSFF");
    assert_eq!(events.take(), []);
    calls(&breaker, "F");
    assert!((0..10).all(|_| breaker.try_acquire().is_err()));
    assert_eq!(events.take().len(), 1 + 10);
}

#[test]
fn options_out_of_range_are_refused() {
    let builder = CircuitBreaker::builder;
    for (builder, option) in [
        (builder().window(0), "window"),
        (builder().window(65_536), "window"),
        (builder().window(Duration::from_millis(99)), "window"),
        (builder().failure_rate(0.0), "failure_rate"),
        (builder().failure_rate(1.1), "failure_rate"),
        (builder().failure_rate(-0.5), "failure_rate"),
        (builder().failure_rate(f64::NAN), "failure_rate"),
        (builder().failure_count(61), "failure_count"),
        (builder().consecutive_failures(0), "consecutive_failures"),
        (builder().consecutive_failures(5).window(10), "consecutive_failures"),
        (builder().failure_rate(0.5).failure_count(5), "failure_count"),
        (builder().min_calls(0), "min_calls"),
        (builder().min_calls(61), "min_calls"),
        (builder().half_open_calls(0), "half_open_calls"),
        (builder().half_open_calls(512), "half_open_calls"),
        (builder().half_open_successes(6), "half_open_successes"),
        (builder().open_for(Duration::ZERO), "open_for"),
        (builder().half_open_for(Duration::ZERO), "half_open_for"),
        (builder().open_growth(0.5), "open_growth"),
        (builder().open_jitter(f64::NAN), "open_jitter"),
        (builder().slow_calls(0.0, SEC), "slow_rate"),
    ] {
        assert_eq!(builder.build().expect_err(option).option(), option);
    }
}

/// The fifth call of the batch used to start a new phase, in which the other four did not count. With a
/// batch every few seconds, the breaker never closed.
#[test]
fn a_batch_of_calls_closes_a_half_open_breaker() {
    let builder = CircuitBreaker::builder().window(1).min_calls(1).half_open_calls(5);
    let (breaker, clock) = build(builder.open_for(SEC));
    breaker.try_acquire().expect("closed").failure();
    clock.advance(SEC);
    breaker.try_acquire().expect("half-open").success();
    clock.advance(2 * SEC);
    let batch: Vec<_> = (0..5).map(|_| breaker.try_acquire()).collect();
    batch.into_iter().flatten().for_each(Permit::success);
    assert_eq!(breaker.state(), BreakerState::Closed);
}
