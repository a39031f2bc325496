//! Many threads that use one circuit breaker.

use std::sync::Barrier;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use voussoir_breaker::{
    BreakerEvent, BreakerState, CircuitBreaker, CircuitBreakerBuilder, ManualClock, Nanos, Random,
    Window,
};

use crate::common::{Events, sized};

const OPEN_FOR: Duration = Duration::from_secs(1);

fn builder() -> CircuitBreakerBuilder {
    CircuitBreaker::builder().window(10).min_calls(10).open_for(OPEN_FOR).open_growth(1.0)
}

fn build(builder: CircuitBreakerBuilder) -> (CircuitBreaker<ManualClock>, ManualClock) {
    let clock = ManualClock::new();
    clock.set(Nanos::from_secs(1));
    (builder.clock(clock.clone()).build().expect("valid"), clock)
}

fn trip(breaker: &CircuitBreaker<ManualClock>) {
    while let Ok(permit) = breaker.try_acquire() {
        permit.failure();
    }
    assert_eq!(breaker.state(), BreakerState::Open);
}

/// Polly#216, opossum#119: when the open time was over, every call passed.
#[test]
fn a_half_open_breaker_admits_the_exact_number_of_calls() {
    for half_open_calls in [1, 3, 10] {
        let (breaker, clock) = build(builder().half_open_calls(half_open_calls));
        trip(&breaker);
        for _ in 0..sized(3, 30) {
            clock.advance(OPEN_FOR);
            let (admitted, start) = (AtomicUsize::new(0), Barrier::new(64));
            thread::scope(|scope| {
                for _ in 0..64 {
                    scope.spawn(|| {
                        start.wait();
                        for _ in 0..1_000 {
                            if let Ok(permit) = breaker.try_acquire() {
                                std::mem::forget(permit);
                                admitted.fetch_add(1, Ordering::Relaxed);
                            }
                        }
                    });
                }
            });
            assert_eq!(admitted.into_inner(), half_open_calls as usize);
        }
    }
}

#[test]
fn a_callee_that_is_down_gets_few_calls_more_than_the_minimum() {
    for _ in 0..200 {
        let (breaker, _) = build(builder());
        let (made, threads) = (AtomicUsize::new(0), 4);
        thread::scope(|scope| {
            for _ in 0..threads {
                scope.spawn(|| {
                    while let Ok(permit) = breaker.try_acquire() {
                        made.fetch_add(1, Ordering::Relaxed);
                        permit.failure();
                    }
                });
            }
        });
        let made = made.into_inner();
        assert!((10..10 + threads).contains(&made), "{made} calls");
        assert_eq!(breaker.stats().generation, 1);
    }
}

#[test]
fn canceled_half_open_calls_do_not_decide() {
    for round in 0..100 {
        let (breaker, clock) = build(builder().half_open_calls(5).half_open_successes(5));
        trip(&breaker);
        clock.advance(OPEN_FOR);
        let successes = AtomicUsize::new(0);
        thread::scope(|scope| {
            for thread in 0..4 {
                let (breaker, successes) = (&breaker, &successes);
                scope.spawn(move || {
                    for step in 0.. {
                        let Ok(permit) = breaker.try_acquire() else {
                            thread::yield_now();
                            continue;
                        };
                        if breaker.state() != BreakerState::HalfOpen {
                            break;
                        }
                        if (thread + step + round) % 3 == 0 {
                            successes.fetch_add(1, Ordering::Relaxed);
                            permit.success();
                        } else {
                            drop(permit);
                        }
                    }
                });
            }
        });
        assert_eq!((breaker.state(), successes.into_inner()), (BreakerState::Closed, 5));
    }
}

/// R4j#562, R4j#674, Polly#223: some state changes happened twice, or started from a state that was
/// over.
#[test]
fn state_changes_form_a_path() {
    for window in [Window::Calls(10), Window::Calls(100), Window::Time(Duration::from_secs(60))] {
        let events = Events::default();
        let builder = builder().window(window).min_calls(5).half_open_calls(3).seed(1);
        let builder = builder.open_for(Duration::from_millis(1)).ramp_up(Duration::from_millis(1));
        let (breaker, clock) = build(builder.observer(events.observer()));
        thread::scope(|scope| {
            for seed in 0..16 {
                let (breaker, clock) = (&breaker, &clock);
                scope.spawn(move || {
                    let mut random = Random::seeded(seed);
                    for _ in 0..sized(2_000, 100_000) {
                        clock.advance(Duration::from_micros(u64::from(random.below(100))));
                        let Ok(permit) = breaker.try_acquire() else { continue };
                        match random.below(8) {
                            0..4 => permit.failure(),
                            4..7 => permit.success(),
                            _ => drop(permit),
                        }
                    }
                });
            }
        });
        let mut changes: Vec<_> = events
            .take()
            .into_iter()
            .filter_map(|event| match event {
                BreakerEvent::StateChanged { from, to, generation } => Some((generation, from, to)),
                _ => None,
            })
            .collect();
        assert!(changes.len() > 20, "{} changes with {window:?}", changes.len());
        // The change from ramping up to closed keeps the generation.
        changes.sort_by_key(|&(generation, _, to)| (generation, to == BreakerState::Closed));
        let mut state = BreakerState::Closed;
        for (_, from, to) in changes {
            use BreakerState::{Closed, HalfOpen, Open, RampingUp};
            let legal = matches!(
                (from, to),
                (Closed | RampingUp | HalfOpen, Open)
                    | (Open, HalfOpen)
                    | (HalfOpen, RampingUp)
                    | (RampingUp, Closed)
            );
            assert!(legal && from == state, "{from} → {to}, but the state was {state}");
            state = to;
        }
        assert_eq!(breaker.state(), state);
    }
}

/// The open time that a callee asked for was replaced by that of a breaker that opened by itself.
/// The loom models in `src/breaker/models.rs` try every order.
#[test]
fn a_requested_open_time_is_kept() {
    let hour = Duration::from_secs(3600);
    for _ in 0..sized(2_000, 200_000) {
        let (breaker, _) = build(builder().window(4).min_calls(4));
        let last = breaker.try_acquire().expect("closed");
        (0..3).for_each(|_| breaker.try_acquire().expect("closed").failure());
        thread::scope(|scope| {
            scope.spawn(|| breaker.trip_for(hour));
            last.failure();
        });
        assert_eq!(breaker.try_acquire().expect_err("open").retry_after(), Some(hour));
    }
}
