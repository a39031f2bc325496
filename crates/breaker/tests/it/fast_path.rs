//! Checks what the documentation promises about the cost of a call. A call reads the clock only a
//! few times, and most successes take no lock.

use std::fmt::{self, Write};
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

use voussoir_breaker::{BreakerState, Bulkhead, CircuitBreaker, Clock, ManualClock, Policy, Retry};
use voussoir_core::Nanos;

use crate::common::{MS, SECOND, build};

/// Returns a clock that stands still, and a counter of how often it has been read.
fn counting_clock() -> (Clock, Arc<AtomicU32>) {
    let reads = Arc::new(AtomicU32::new(0));
    let counter = Arc::clone(&reads);
    let now = move || {
        counter.fetch_add(1, Relaxed);
        Nanos::ZERO
    };

    (Clock::new(now, |_| pending()), reads)
}

#[test]
fn a_successful_call_and_a_rejected_call_each_read_the_clock_at_most_once() {
    let (clock, reads) = counting_clock();
    let breaker = CircuitBreaker::builder().consecutive_failures(1).clock(clock).build().unwrap();

    reads.store(0, Relaxed);
    breaker.try_acquire().unwrap().success();
    assert!(reads.load(Relaxed) <= 1, "{reads:?}");

    breaker.try_acquire().unwrap().failure();
    reads.store(0, Relaxed);
    assert!(breaker.try_acquire().is_err());
    assert!(reads.load(Relaxed) <= 1, "{reads:?}");
}

#[test]
fn bulkhead_calls_without_a_key_do_not_read_the_clock_while_nobody_waits() {
    let (clock, reads) = counting_clock();
    let pool = Bulkhead::builder(2).clock(clock).build();
    let running = [pool.try_acquire().unwrap(), pool.try_acquire().unwrap()];

    pool.set_limit(1);
    reads.store(0, Relaxed);
    assert!(pool.try_acquire().is_err());
    drop(running);
    assert!(pool.try_acquire().is_ok());

    assert_eq!(reads.load(Relaxed), 0);
}

/// A writer that runs a closure for each string that is written to it.
struct SlowLog<F>(F);

impl<F: FnMut() -> fmt::Result> Write for SlowLog<F> {
    fn write_str(&mut self, _: &str) -> fmt::Result {
        (self.0)()
    }
}

/// Formatting a policy with `Debug` holds the locks of its breaker and its retry budget. The test
/// takes advantage of this to make calls on another thread while those locks are held.
#[test]
fn successful_calls_on_the_fast_path_do_not_wait_for_the_policys_locks() {
    let clock = ManualClock::new();
    let retry = Retry::new(Duration::ZERO);
    let policy = Policy::builder()
        .timeout(30 * SECOND)
        .retry(retry)
        .idempotent()
        .breaker(CircuitBreaker::builder());
    let policy = policy.clock(&clock).build().unwrap();
    let succeed = |calls: u32| (0..calls).for_each(|_| policy.call(|_| Ok::<_, ()>(())).unwrap());

    // Reset the breaker, let one attempt fail, and later call from another thread. None of these
    // events may disable the lock-free fast path permanently.
    policy.breaker().unwrap().reset();
    succeed(20);
    policy.call(|attempt| if attempt.number == 1 { Err(()) } else { Ok(()) }).unwrap();

    let (order, orders) = channel();
    let (report, reports) = channel();
    thread::scope(|scope| {
        scope.spawn(move || {
            for calls in orders {
                succeed(calls);
                report.send(()).unwrap();
            }
        });
        let succeed_on_thread = move |calls: u32| {
            order.send(calls).unwrap();
            reports.recv_timeout(30 * SECOND).map_err(|_| fmt::Error)
        };
        succeed_on_thread(20).unwrap();

        let mut has_held_lock = false;
        let mut log = SlowLog(|| {
            has_held_lock = has_held_lock || format!("{policy:?}").contains("<locked>");
            succeed_on_thread(1)
        });
        assert!(write!(log, "{policy:?}").is_ok(), "a success has waited for a lock");
        assert!(has_held_lock);
    });
}

#[test]
fn the_breaker_opens_at_the_same_call_with_or_without_the_fast_path() {
    let failures_until_open = |burst: u32, takes_lock: bool| {
        let (breaker, clock) = build(CircuitBreaker::builder());
        for _ in 0..3 {
            clock.advance(5 * SECOND);
            for _ in 0..burst {
                if takes_lock {
                    breaker.stats();
                }
                breaker.try_acquire().unwrap().success();
            }
        }

        (1..1_000).find(|_| {
            clock.advance(100 * MS);
            breaker.try_acquire().unwrap().failure();
            breaker.state() == BreakerState::Open
        })
    };

    for burst in [2, 5, 30] {
        assert_eq!(failures_until_open(burst, false), failures_until_open(burst, true), "{burst}");
    }
}

#[test]
fn a_success_resets_consecutive_failures_even_within_one_clock_tick() {
    let (breaker, _) = build(CircuitBreaker::builder().consecutive_failures(2));
    (0..20).for_each(|_| breaker.try_acquire().unwrap().success());

    breaker.try_acquire().unwrap().failure();
    breaker.try_acquire().unwrap().success();
    breaker.try_acquire().unwrap().failure();
    assert_eq!(breaker.state(), BreakerState::Closed);
}
