//! Bulkheads: limits, queues, and permits that are never lost.

use std::future::{Future, pending};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::task::Poll;
use std::thread;
use std::time::Instant;

use voussoir_breaker::{
    BreakerEvent, Bulkhead, BulkheadBuilder, BulkheadError, BulkheadRegistry, Clock, ManualClock,
};
use voussoir_core::Nanos;
use voussoir_core::internal::Random;
use voussoir_core::internal::block_on;

use crate::common::{Events, MS, poll, sized};

/// Creates a bulkhead whose time stands still.
fn build(builder: BulkheadBuilder) -> Bulkhead {
    builder.clock(Clock::new(|| Nanos::ZERO, |_| pending())).build()
}

fn queue(limit: u32, waiting: u32) -> Bulkhead {
    build(Bulkhead::builder(limit).queue(waiting))
}

fn is_served<T>(result: &Poll<Result<T, BulkheadError>>) -> bool {
    matches!(result, Poll::Ready(Ok(_)))
}

#[test]
fn calls_beyond_the_limit_are_refused() {
    let events = Events::default();
    let pool = build(Bulkhead::builder(2).observer(events.observer()));
    let (first, second) = (pool.try_acquire().expect("free"), pool.try_acquire().expect("free"));
    assert_eq!(pool.try_acquire().unwrap_err(), BulkheadError::Full);
    assert_eq!(events.take(), [BreakerEvent::BulkheadRefused(BulkheadError::Full)]);
    drop(first);
    let third = pool.try_acquire().expect("free again");
    assert_eq!(pool.available(), 0);
    drop((second, third));
    assert_eq!(pool.available(), 2);
}

#[test]
fn a_limit_of_zero_refuses_all_calls() {
    let pool = queue(0, 10);
    assert_eq!(pool.try_acquire().unwrap_err(), BulkheadError::Full);
    assert_eq!(pool.acquire().unwrap_err(), BulkheadError::Full);
}

#[test]
fn a_thread_waits_no_longer_than_it_may() {
    let pool = build(Bulkhead::builder(1).queue(1).max_wait(15 * MS));
    let running = pool.try_acquire().expect("free");
    let start = Instant::now();
    assert_eq!(pool.acquire().unwrap_err(), BulkheadError::TimedOut);
    assert!(start.elapsed() >= 15 * MS);
    assert_eq!(pool.waiting(), 0);
    drop(running);
}

#[tokio::test(start_paused = true)]
async fn a_future_waits_no_longer_than_it_may_and_the_queue_is_bounded() {
    let pool = Bulkhead::builder(1).queue(1).max_wait(35 * MS).build();
    let (_running, start) = (pool.try_acquire().expect("free"), tokio::time::Instant::now());
    let (first, second) = tokio::join!(biased; pool.acquire_async(), pool.acquire_async());
    assert_eq!(
        (first.unwrap_err(), second.unwrap_err()),
        (BulkheadError::TimedOut, BulkheadError::Full)
    );
    assert_eq!((start.elapsed(), pool.waiting()), (35 * MS, 0));
}

#[test]
fn a_lower_limit_ends_no_running_call() {
    let pool = queue(1, 0);
    let first = pool.try_acquire().expect("free");
    pool.set_limit(2);
    let second = pool.try_acquire().expect("one more");
    pool.set_limit(1);
    assert_eq!(pool.available(), 0);
    drop(first);
    assert!(pool.try_acquire().is_err());
    drop(second);
    assert!(pool.try_acquire().is_ok());
}

#[test]
fn a_waiting_thread_gets_the_next_free_permit() {
    let pool = queue(2, 2);
    let permits = [pool.try_acquire().expect("free"), pool.try_acquire().expect("free")];
    thread::scope(|scope| {
        let waiting = scope.spawn(|| pool.acquire().is_ok());
        while pool.waiting() == 0 {
            thread::yield_now();
        }
        drop(permits);
        assert!(waiting.join().expect("no panic"));
    });
    assert!(pool.try_acquire().is_ok());
}

#[test]
fn waiting_calls_are_served_in_order() {
    let pool = queue(1, 4);
    let running = pool.try_acquire().expect("free");
    let mut first = pin!(pool.acquire_async());
    let mut second = pin!(pool.acquire_async());
    assert!(poll(first.as_mut()).is_pending() && poll(second.as_mut()).is_pending());
    drop(running);
    assert_eq!(pool.try_acquire().unwrap_err(), BulkheadError::Full, "reserved for the first");
    assert!(poll(second.as_mut()).is_pending());
    let served = poll(first.as_mut());
    assert!(is_served(&served));
    drop(served);
    assert!(is_served(&poll(second.as_mut())));
}

#[test]
fn a_future_that_is_dropped_leaves_the_queue() {
    let pool = queue(1, 4);
    let running = pool.try_acquire().expect("free");
    let mut behind = pin!(pool.acquire_async());
    {
        let mut first = pin!(pool.acquire_async());
        assert!(poll(first.as_mut()).is_pending());
        assert!(poll(behind.as_mut()).is_pending());
        drop(running);
    }
    assert!(is_served(&poll(behind.as_mut())));
    assert_eq!((pool.available(), pool.waiting()), (1, 0));
}

/// A permit was handed to the first waiting future, whether it was polled or not.
#[test]
fn a_future_that_is_not_polled_blocks_no_other_call() {
    let clock = ManualClock::new();
    let pool = Bulkhead::builder(1).queue(4).clock(&clock).build();
    let running = pool.try_acquire().expect("free");
    let mut unpolled = pin!(pool.acquire_async());
    assert!(poll(unpolled.as_mut()).is_pending());
    let mut behind = pin!(pool.acquire_async());
    assert!(poll(behind.as_mut()).is_pending());
    drop(running);
    clock.advance(10 * MS);
    let served = poll(behind.as_mut());
    assert!(is_served(&served));
    drop(served);
    assert!(pool.try_acquire().is_ok(), "others need not wait again");
    assert!(is_served(&poll(unpolled.as_mut())));
}

#[test]
fn a_waiting_call_is_refused_if_the_limit_falls_to_zero() {
    let pool = queue(1, 4);
    let running = pool.try_acquire().expect("free");
    let mut waiting = pin!(pool.acquire_async());
    assert!(poll(waiting.as_mut()).is_pending());
    pool.set_limit(0);
    let refused = poll(waiting.as_mut()).map(|result| result.map(drop));
    assert_eq!(refused, Poll::Ready(Err(BulkheadError::Full)));
    drop(running);
}

#[test]
fn a_panic_ends_the_permit() {
    let pool = queue(1, 0);
    let work = || {
        let _permit = pool.try_acquire().expect("free");
        panic!("in the call");
    };
    assert!(catch_unwind(AssertUnwindSafe(work)).is_err());
    assert_eq!(pool.available(), 1);
}

/// Acquires a permit in a random way, and often gives up.
fn work(pool: &Bulkhead, running: &AtomicU32, most: &AtomicU32, random: &mut Random) {
    let run = || {
        let now = running.fetch_add(1, Ordering::SeqCst) + 1;
        most.fetch_max(now, Ordering::SeqCst);
        if now.is_multiple_of(2) {
            thread::yield_now();
        }
        running.fetch_sub(1, Ordering::SeqCst);
    };
    match random.below(6) {
        0 | 1 => {
            if let Ok(_permit) = pool.try_acquire() {
                run();
            }
        }
        2 | 3 => {
            let mut waiting = pin!(pool.acquire_async());
            for _ in 0..random.below(3) {
                if poll(waiting.as_mut()).is_ready() {
                    break;
                }
                thread::yield_now();
            }
        }
        _ => {
            let panics = || {
                let _permit = pool.acquire().map(|permit| (permit, run()));
                std::panic::resume_unwind(Box::new(()));
            };
            assert!(catch_unwind(AssertUnwindSafe(panics)).is_err());
        }
    }
}

#[test]
fn threads_never_exceed_the_limit_and_lose_no_permit() {
    for (threads, limit) in [(2, 1), (8, 3), (32, 16)] {
        let pool = queue(limit, 64);
        let (running, most) = (AtomicU32::new(0), AtomicU32::new(0));
        thread::scope(|scope| {
            for seed in 0..threads {
                let (pool, running, most) = (&pool, &running, &most);
                scope.spawn(move || {
                    let mut random = Random::seeded(seed);
                    (0..sized(1_000, 100_000)).for_each(|_| work(pool, running, most, &mut random));
                });
            }
        });
        let most = most.into_inner();
        assert!(most <= limit, "{most} at once with a limit of {limit}");
        assert_eq!((pool.available(), pool.waiting()), (limit, 0), "{threads} threads");
    }
}

/// No thread gives up, so this never ends if a wake-up is lost.
#[test]
fn threads_lose_no_wake_up() {
    let pool = queue(1, 64);
    let (served, rounds) = (AtomicU64::new(0), sized(3_000, 100_000) as u64);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..rounds {
                    drop(block_on(pool.acquire_async()).expect("the queue has room"));
                    served.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    assert_eq!(served.into_inner(), 4 * rounds);
}

/// An executor whose wakers own their tasks: dropping the last waker drops the future.
#[test]
fn wakers_may_own_their_futures() {
    use std::pin::Pin;
    use std::sync::Mutex;
    use std::task::{Context, Wake, Waker};

    #[derive(Default)]
    struct Task(Mutex<Option<Pin<Box<dyn Future<Output = ()> + Send>>>>);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {}
    }

    let pool = queue(1, 4);
    let running = pool.try_acquire().expect("free");
    let task = Arc::new(Task::default());
    let own = pool.clone();
    *task.0.lock().expect("no panic") = Some(Box::pin(async move {
        drop(own.acquire_async().await);
    }));
    let waker = Waker::from(Arc::clone(&task));
    let mut future = task.0.lock().expect("no panic").take().expect("set above");
    assert!(future.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    *task.0.lock().expect("no panic") = Some(future);
    // Now only the waker in the queue owns the task.
    drop((waker, task));
    drop(running);
    assert_eq!(pool.waiting(), 0);
}

#[test]
fn a_flood_of_keys_does_not_reset_the_count_of_a_key() {
    let registry = BulkheadRegistry::new(Bulkhead::builder(1));
    let running = registry.get("ann").try_acquire().unwrap();
    assert!((0..100_000).all(|key| registry.get(&key).try_acquire().is_ok()));
    assert!(registry.clone().get(&"ann".to_owned()).try_acquire().is_err());
    drop(running);
    assert!(registry.get("ann").try_acquire().is_ok());
}

#[test]
fn a_waiting_call_keeps_its_place_in_a_registry() {
    let clock = Clock::new(|| Nanos::ZERO, |_| pending());
    let registry = BulkheadRegistry::new(Bulkhead::builder(1).queue(1).clock(clock));
    let running = registry.get("ann").try_acquire().unwrap();
    let mut waiting = pin!(async { registry.get("ann").acquire_async().await });
    assert!(poll(waiting.as_mut()).is_pending());
    drop(running);
    assert!(registry.get("ann").try_acquire().is_err());
    assert!(is_served(&poll(waiting.as_mut())));
}
