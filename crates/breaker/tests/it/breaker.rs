//! Circuit breakers: when they open, and how they close again.

use std::collections::VecDeque;
use std::thread;
use std::time::Duration;

use voussoir_breaker::BreakerState::{Closed, Isolated, Open};
use voussoir_breaker::{CircuitBreaker, CircuitBreakerBuilder, ManualClock, Permit};
use voussoir_core::Nanos;

use crate::common::{MS, SECOND, sized};

fn build(options: CircuitBreakerBuilder) -> (CircuitBreaker, ManualClock) {
    let clock = ManualClock::new();
    (options.clock(&clock).build().unwrap(), clock)
}

fn trip(breaker: &CircuitBreaker) {
    while let Ok(permit) = breaker.try_acquire() {
        permit.failure();
    }
}

#[test]
fn either_condition_opens_the_breaker() {
    let (breaker, clock) = build(CircuitBreaker::builder().consecutive_failures(5));
    for _ in 0..5 {
        clock.advance(60 * SECOND);
        breaker.try_acquire().unwrap().failure();
    }
    assert_eq!(breaker.state(), Open, "few calls, which all fail");
    breaker.reset();
    for _ in 0..10 {
        breaker.try_acquire().unwrap().success();
        breaker.try_acquire().unwrap().failure();
    }
    assert_eq!(breaker.state(), Open, "many calls, of which half fail");
}

/// Polly#217
#[test]
fn calls_of_40_seconds_close_the_breaker() {
    let (breaker, clock) = build(CircuitBreaker::builder());
    trip(&breaker);
    let (mut running, mut admitted) = (VecDeque::new(), 0);
    for _ in 0..3_600 {
        running.push_back(breaker.try_acquire().inspect(|_| admitted += 1));
        clock.advance(SECOND);
        if running.len() == 40 {
            let _ = running.pop_front().unwrap().map(Permit::success);
        }
    }
    assert!(admitted >= 3_550, "{admitted}");
    assert_eq!(breaker.state(), Closed);
}

#[test]
fn abandoned_calls_count_only_if_the_server_is_silent() {
    let (breaker, clock) = build(CircuitBreaker::builder().consecutive_failures(1));
    let call = |millis| breaker.try_acquire().inspect(|_| clock.advance(millis * MS)).unwrap();

    (0..100).for_each(|_| drop(call(900)));
    assert_eq!(breaker.state(), Closed, "nobody knows how long calls take");
    call(20).success();
    (0..100).for_each(|_| drop(call(20)));
    assert_eq!(breaker.state(), Closed, "a success took as long");
    let slow = call(5_000);
    call(1).success();
    drop(slow);
    assert_eq!(breaker.state(), Closed, "another call has succeeded meanwhile");
    (0..33).for_each(|_| drop(call(30)));
    assert_eq!(breaker.state(), Closed, "the server has been silent for 990 ms");
    drop(call(30));
    assert_eq!(breaker.state(), Open);
}

#[test]
fn one_slow_success_does_not_hide_a_hang_forever() {
    let (breaker, clock) = build(CircuitBreaker::builder().consecutive_failures(1));
    let call = |millis| breaker.try_acquire().inspect(|_| clock.advance(millis * MS)).unwrap();
    call(60_000).success();
    (0..200).for_each(|_| call(1).success());
    drop(call(2_000));
    assert_eq!(breaker.state(), Open);
}

#[test]
fn only_a_reset_ends_an_isolation() {
    let (breaker, clock) = build(CircuitBreaker::builder().consecutive_failures(1));
    let [first, second] = [(); 2].map(|()| breaker.try_acquire().unwrap());
    breaker.isolate();
    first.failure();
    clock.advance(Duration::MAX);
    assert_eq!(breaker.try_acquire().unwrap_err().to_string(), "circuit breaker isolated");
    assert_eq!(breaker.state(), Isolated);
    breaker.reset();
    second.failure();
    assert_eq!((breaker.state(), breaker.stats().calls), (Closed, 0));
}

#[test]
fn a_clock_that_is_set_back_does_not_lock_the_breaker() {
    let (breaker, clock) = build(CircuitBreaker::builder());
    clock.advance(3_600 * SECOND);
    trip(&breaker);
    clock.set(Nanos::ZERO);
    assert_eq!(
        breaker.try_acquire().unwrap_err().to_string(),
        "circuit breaker open; retry after 10s"
    );
    clock.advance(10 * SECOND);
    assert!(breaker.would_admit());
}

#[test]
fn threads_get_exactly_the_half_open_calls() {
    let (breaker, clock) = build(CircuitBreaker::builder().open_for(SECOND));
    trip(&breaker);
    for _ in 0..sized(50, 5_000) {
        clock.advance(SECOND);
        let take = || (0..9).filter_map(|_| breaker.try_acquire().ok()).collect::<Vec<_>>();
        let permits = thread::scope(|scope| {
            [(); 4].map(|()| scope.spawn(take)).map(|thread| thread.join().unwrap())
        });
        assert_eq!(permits.iter().flatten().count(), 5);
        permits.into_iter().flatten().for_each(Permit::failure);
    }
}
