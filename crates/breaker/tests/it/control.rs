//! Changing the state of circuit breakers by hand.

use std::time::Duration;

use voussoir_breaker::{
    BreakerEvent, BreakerState, CircuitBreaker, CircuitBreakerBuilder, ManualClock, Nanos, Window,
};

use crate::common::Events;

type Breaker = CircuitBreaker<ManualClock>;

const SEC: Duration = Duration::from_secs(1);
const OPEN_FOR: Duration = Duration::from_secs(5);

fn builder() -> CircuitBreakerBuilder {
    CircuitBreaker::builder().min_calls(5).half_open_calls(4).open_for(OPEN_FOR)
}

fn build(builder: CircuitBreakerBuilder) -> (Breaker, ManualClock) {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1_000));
    (builder.clock(clock.clone()).build().expect("valid"), clock)
}

fn calls(breaker: &Breaker, outcomes: &str) {
    for outcome in outcomes.chars() {
        let permit = breaker.try_acquire().expect("admitted");
        if outcome == 'S' { permit.success() } else { permit.failure() }
    }
}

fn text(event: &BreakerEvent) -> String {
    match event {
        BreakerEvent::StateChanged { from, to, .. } => format!("{from} → {to}"),
        BreakerEvent::CircuitOpen(open) => open.to_string(),
        BreakerEvent::WouldOpen(stats) => format!("{} of {}", stats.failures, stats.calls),
        other => unreachable!("{other:?}"),
    }
}

fn texts(events: &Events) -> Vec<String> {
    events.take().iter().map(text).collect()
}

fn observed(builder: CircuitBreakerBuilder) -> (Breaker, ManualClock, Events) {
    let events = Events::default();
    let (breaker, clock) = build(builder.observer(events.observer()));
    (breaker, clock, events)
}

fn retry_after(breaker: &Breaker) -> Option<Duration> {
    breaker.try_acquire().expect_err("refused").retry_after()
}

/// [4]
#[test]
fn the_callee_can_set_the_open_time() {
    let (breaker, clock) = build(builder());
    breaker.trip_for(Duration::from_secs(3600));
    clock.advance(Duration::from_secs(59 * 60));
    assert_eq!(retry_after(&breaker), Some(Duration::from_secs(60)));
    clock.advance(Duration::from_secs(60));
    assert!(breaker.try_acquire().is_ok());
    breaker.trip();
    assert_eq!(retry_after(&breaker), Some(2 * OPEN_FOR));
}

/// [9]
#[test]
fn setting_the_same_state_again_reports_nothing() {
    let (breaker, _, events) = observed(builder());
    calls(&breaker, "FF");
    breaker.reset();
    assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::Closed, 0));
    for change in [Breaker::isolate, Breaker::trip, Breaker::disable] {
        change(&breaker);
        change(&breaker);
    }
    assert_eq!(texts(&events), ["closed → isolated", "isolated → open", "open → disabled"]);
}

/// [10], [21], R4j#991
#[test]
fn time_does_not_end_an_isolation() {
    let (breaker, clock) = build(builder());
    calls(&breaker, "FFFFF");
    breaker.isolate();
    clock.advance(Duration::from_secs(24 * 3600));
    assert_eq!((retry_after(&breaker), breaker.state()), (None, BreakerState::Isolated));
    breaker.reset();
    assert!(breaker.try_acquire().is_ok());
}

/// [10]
#[test]
fn a_disabled_breaker_admits_calls_and_counts_nothing() {
    let (breaker, _) = build(builder());
    breaker.disable();
    calls(&breaker, "FFFFFFFF");
    let stats = breaker.stats();
    assert_eq!((stats.state, stats.calls, stats.failures), (BreakerState::Disabled, 0, 0));
}

/// [11]
#[test]
fn a_metrics_only_breaker_reports_once_that_it_would_open() {
    let (breaker, _, events) = observed(builder());
    breaker.metrics_only();
    calls(&breaker, "FFFSSFFF");
    let stats = breaker.stats();
    assert_eq!((stats.state, stats.calls, stats.failures), (BreakerState::MetricsOnly, 8, 6));
    assert_eq!(texts(&events), ["closed → metrics_only", "3 of 5"]);
    breaker.metrics_only();
    calls(&breaker, "FFFFF");
    assert_eq!(texts(&events), ["5 of 5"]);
}

/// [12]
#[test]
fn a_reset_empties_the_window_and_closes_the_breaker() {
    for window in [Window::Calls(20), Window::Calls(100), Window::Time(60 * SEC)] {
        let (breaker, _, events) = observed(builder().window(window));
        calls(&breaker, "SS");
        breaker.reset();
        assert_eq!((breaker.stats().calls, texts(&events).len()), (0, 0));
        calls(&breaker, "FFFFF");
        breaker.reset();
        assert_eq!((breaker.state(), breaker.stats().calls), (BreakerState::Closed, 0));
        assert_eq!(texts(&events), ["closed → open", "open → closed"]);
    }
}

/// [23], [28]
#[test]
fn each_change_and_each_refusal_is_reported_once() {
    let (breaker, clock, events) = observed(builder());
    let late = breaker.try_acquire().expect("closed");
    calls(&breaker, "FFFFF");
    late.failure();
    assert!(breaker.try_acquire().is_err());
    clock.advance(OPEN_FOR);
    calls(&breaker, "SSS");
    let refusal = "circuit breaker open; retry after 5s";
    let expected = ["closed → open", refusal, "open → half_open", "half_open → closed"];
    assert_eq!(texts(&events), expected);
}

#[test]
fn an_owned_permit_counts_in_another_thread() {
    let clock = ManualClock::new();
    let breaker = std::sync::Arc::new(builder().clock(clock).build().expect("valid"));
    let permit = || breaker.try_acquire().expect("closed").into_owned(&breaker);
    let (success, failure, dropped) = (permit(), permit(), permit());
    std::thread::scope(|scope| {
        scope.spawn(|| success.success());
        scope.spawn(|| failure.failure());
        scope.spawn(|| drop(dropped));
    });
    assert_eq!((breaker.stats().calls, breaker.stats().failures), (2, 1));
    assert_eq!(std::sync::Arc::strong_count(&breaker), 1);
}

#[test]
#[should_panic = "another issuer"]
fn a_permit_does_not_change_its_issuer() {
    let [one, other] = [(); 2].map(|()| std::sync::Arc::new(builder().build().expect("valid")));
    drop(one.try_acquire().expect("closed").into_owned(&other));
}
