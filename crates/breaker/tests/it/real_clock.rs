//! Tests the lock-free paths, with real threads and the operating system's clocks.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Barrier};
use std::thread;
use std::time::{Duration, Instant};

use voussoir_breaker::{Bulkhead, CircuitBreaker, Clock, Outcome, Permit};

const THREADS: u64 = 4;

/// Returns a breaker whose window is so long that no call drops out of it during a test.
fn breaker() -> CircuitBreaker {
    let options = CircuitBreaker::builder().window(Duration::from_hours(10));
    options.clock(Clock::unpausable()).build().unwrap()
}

/// Runs `work` on several threads. Until those threads have finished, one more thread calls
/// `disturb` in a loop.
fn race(work: impl Fn(u64) + Sync, disturb: impl Fn() + Sync) {
    let is_done = AtomicBool::new(false);

    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Relaxed) {
                disturb();
                thread::yield_now();
            }
        });

        let work = &work;
        let threads: Vec<_> = (0..THREADS).map(|index| scope.spawn(move || work(index))).collect();
        let results: Vec<_> = threads.into_iter().map(thread::ScopedJoinHandle::join).collect();
        is_done.store(true, Relaxed);
        assert!(results.iter().all(Result::is_ok));
    });
}

#[test]
fn a_breaker_counts_each_call_from_concurrent_threads_exactly_once() {
    const CALLS: u64 = 100_000;
    let breaker = breaker();

    let work = |_| {
        for call in 0..CALLS {
            let outcome = if call % 100 == 99 { Outcome::Failure } else { Outcome::Success };
            breaker.try_acquire().unwrap().finish(outcome);
        }
    };
    race(work, || assert!(breaker.stats().calls <= THREADS * CALLS));

    let stats = breaker.stats();
    assert_eq!((stats.calls, stats.failures), (THREADS * CALLS, THREADS * CALLS / 100));
}

#[test]
fn calls_admitted_before_a_breaker_reset_are_not_counted_after_the_reset() {
    let breaker = breaker();
    let acquire = |calls| (0..calls).map(|_| breaker.try_acquire().unwrap()).collect::<Vec<_>>();

    for _ in 0..30 {
        let admitted = Barrier::new(THREADS as usize + 1);
        thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| {
                    let permits = acquire(1_000);
                    admitted.wait();
                    permits.into_iter().for_each(Permit::success);
                });
            }

            admitted.wait();
            breaker.reset();
            acquire(500).into_iter().for_each(Permit::success);
        });
        assert_eq!(breaker.stats().calls, 500);
    }
}

#[test]
fn an_open_breaker_admits_calls_once_retry_after_has_passed_but_never_before_open_for() {
    let work = |index| {
        // Each thread uses a different `open_for`, so that some are shorter than the time by which
        // the coarse system clock lags behind, and some are longer.
        let open_for = Duration::from_millis(3 + 20 * index);
        let options = CircuitBreaker::builder().consecutive_failures(1).open_for(open_for);
        let breaker = options.clock(Clock::unpausable()).build().unwrap();

        for round in 0..6 {
            let permit = breaker.try_acquire().unwrap();
            let before_opening = Instant::now();
            permit.failure();

            let mut admitted = breaker.try_acquire();
            while let Err(open) = admitted {
                let retry_after = open.retry_after().unwrap();
                assert!(retry_after <= open_for);

                let is_patient = round % 2 == 0;
                thread::sleep(if is_patient { retry_after } else { Duration::from_micros(200) });
                admitted = breaker.try_acquire();
                assert!(admitted.is_ok() || !is_patient, "rejected after {retry_after:?}");
            }
            assert!(before_opening.elapsed() >= open_for);
            admitted.unwrap().success();
        }
    };

    thread::scope(|scope| {
        for index in 0..THREADS {
            scope.spawn(move || work(index));
        }
    });
}

#[test]
fn a_bulkhead_neither_exceeds_its_limit_nor_loses_a_permit() {
    const CALLS: u64 = 20_000;
    let refused = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&refused);
    let options = Bulkhead::builder(2).queue(1, Duration::MAX).observer(move |_| {
        counter.fetch_add(1, Relaxed);
    });
    let bulkhead = options.clock(Clock::unpausable()).build();

    // The counters use relaxed ordering on purpose, so that only the bulkhead's permits synchronize
    // them.
    let running = AtomicU64::new(0);
    let served = AtomicU64::new(0);
    let work = |_| {
        for call in 0..CALLS {
            let permit = match call % 100 {
                0 => bulkhead.acquire(),
                1 => bulkhead.for_key(&call).try_acquire(),
                _ => bulkhead.try_acquire(),
            };
            if permit.is_ok() {
                assert!(running.fetch_add(1, Relaxed) < 2);
                served.fetch_add(1, Relaxed);
                running.fetch_sub(1, Relaxed);
            }
        }
    };
    race(work, || [1, 2].into_iter().for_each(|limit| bulkhead.set_limit(limit)));

    assert_eq!(served.into_inner() + refused.load(Relaxed), THREADS * CALLS);
    let permits: Vec<_> = (0..3).flat_map(|_| bulkhead.try_acquire()).collect();
    assert_eq!((permits.len(), bulkhead.waiting()), (2, 0));
}
