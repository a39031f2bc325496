//! Every order of the atomic operations of two threads, tried by loom.

use core::future::{Future, pending};
use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};
use core::time::Duration;

use loom::sync::Arc;
use loom::thread;

use voussoir_core::ManualClock;

use super::Bulkhead;

fn bulkhead() -> Arc<Bulkhead<ManualClock>> {
    Arc::new(Bulkhead::builder(1).queue(2).clock(ManualClock::new()).build().unwrap())
}

fn never(_: Duration) -> core::future::Pending<()> {
    pending()
}

fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn one_of_two_calls_gets_the_only_permit() {
    loom::model(|| {
        let pool = bulkhead();
        let other = {
            let pool = Arc::clone(&pool);
            thread::spawn(move || pool.try_acquire().map(core::mem::forget).is_ok())
        };
        let ours = pool.try_acquire().map(core::mem::forget).is_ok();
        assert!(ours ^ other.join().unwrap());
        assert_eq!(pool.available(), 0);
    });
}

#[test]
fn a_call_that_enters_the_queue_sees_a_permit_that_ends_meanwhile() {
    loom::model(|| {
        let pool = bulkhead();
        core::mem::forget(pool.try_acquire().unwrap());
        let other = {
            let pool = Arc::clone(&pool);
            thread::spawn(move || pool.release())
        };
        {
            let mut waiting = pin!(pool.acquire_async(never));
            let first = poll(waiting.as_mut());
            other.join().unwrap();
            assert!(first.is_ready() || poll(waiting.as_mut()).is_ready());
        }
        assert_eq!(pool.available(), 1);
    });
}

/// [failsafe#393](https://github.com/failsafe-lib/failsafe/issues/393): a permit was lost when a
/// call gave up at the moment in which the permit became free.
#[test]
fn a_call_that_gives_up_loses_no_permit() {
    loom::model(|| {
        let pool = bulkhead();
        core::mem::forget(pool.try_acquire().unwrap());
        let other = {
            let pool = Arc::clone(&pool);
            thread::spawn(move || pool.release())
        };
        {
            let mut waiting = pin!(pool.acquire_async(never));
            let _ = poll(waiting.as_mut());
        }
        other.join().unwrap();
        assert!(pool.try_acquire().is_ok());
    });
}
