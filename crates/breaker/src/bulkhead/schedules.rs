//! The queue of a bulkhead under many random schedules. Shuttle reports a deadlock if a wake-up is
//! lost.

use core::future::{Future, pending};
use core::pin::pin;
use core::task::{Context, Waker};
use core::time::Duration;

use shuttle::rand::Rng;
use shuttle::sync::Arc;
use shuttle::thread;
use voussoir_core::ManualClock;

use super::Bulkhead;
use super::builder::BulkheadBuilder;
use crate::sync::{AtomicU32, Ordering};

const SCHEDULES: usize = 3_000;

fn never(_: Duration) -> core::future::Pending<()> {
    pending()
}

/// Takes a permit in every way, and gives up in every way.
fn work(pool: &Bulkhead<ManualClock>, running: &AtomicU32) {
    let limit = pool.limit();
    for _ in 0..2 {
        match shuttle::rand::thread_rng().gen_range(0..3) {
            0 => {
                let mut waiting = pin!(pool.acquire_async(never));
                let mut context = Context::from_waker(Waker::noop());
                if waiting.as_mut().poll(&mut context).is_pending() {
                    thread::yield_now();
                    let _ = waiting.as_mut().poll(&mut context);
                }
            }
            1 => drop(pool.try_acquire()),
            _ => {
                let permit = pool.acquire().unwrap();
                let before = running.fetch_add(1, Ordering::SeqCst);
                assert!(before < limit, "{before} other calls run with a limit of {limit}");
                running.fetch_sub(1, Ordering::SeqCst);
                drop(permit);
            }
        }
    }
}

fn check(build: fn(BulkheadBuilder) -> BulkheadBuilder) {
    shuttle::check_random(
        move || {
            let limit = shuttle::rand::thread_rng().gen_range(1..=2);
            let pool = Arc::new(
                build(Bulkhead::builder(limit).queue(8)).clock(ManualClock::new()).build().unwrap(),
            );
            let running = Arc::new(AtomicU32::new(0));
            let threads = [(); 3].map(|()| {
                let (pool, running) = (Arc::clone(&pool), Arc::clone(&running));
                thread::spawn(move || work(&pool, &running))
            });
            threads.into_iter().for_each(|thread| thread.join().unwrap());
            assert_eq!(pool.word.load(Ordering::SeqCst), 0);
            assert_eq!(pool.waiting(), 0);
        },
        SCHEDULES,
    );
}

#[test]
fn no_permit_and_no_wake_up_is_lost() {
    check(|builder| builder);
}

#[test]
fn no_wake_up_is_lost_if_the_newest_call_is_first() {
    check(BulkheadBuilder::newest_first);
}

#[test]
fn a_changing_limit_strands_no_call() {
    shuttle::check_random(
        || {
            let pool =
                Arc::new(Bulkhead::builder(1).queue(8).clock(ManualClock::new()).build().unwrap());
            let threads = [(); 3].map(|()| {
                let pool = Arc::clone(&pool);
                thread::spawn(move || drop(pool.acquire()))
            });
            for limit in [2, 1, 0, 2] {
                pool.set_limit(limit);
            }
            threads.into_iter().for_each(|thread| thread.join().unwrap());
            assert_eq!(pool.word.load(Ordering::SeqCst), 0);
        },
        SCHEDULES,
    );
}
