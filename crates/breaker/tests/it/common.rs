//! Helpers that several test modules share.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use voussoir_breaker::{
    BreakerEvent, BreakerState, CircuitBreaker, CircuitBreakerBuilder, ManualClock, Permit, Policy,
    PolicyBuilder,
};

pub(crate) const MS: Duration = Duration::from_millis(1);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn poll<F: Future + ?Sized>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

pub(crate) fn build(options: CircuitBreakerBuilder) -> (CircuitBreaker, ManualClock) {
    let clock = ManualClock::new();
    (options.clock(&clock).build().expect("valid"), clock)
}

/// Lets calls fail until the breaker opens.
pub(crate) fn trip(breaker: &CircuitBreaker, clock: &ManualClock) {
    for _ in 0..1_000 {
        clock.advance(100 * MS);
        breaker.try_acquire().expect("closed").failure();
        if breaker.state() == BreakerState::Open {
            return;
        }
    }
    panic!("the breaker does not open");
}

/// Opens the breaker, and advances the clock until the breaker will let the next call through as a
/// probe.
pub(crate) fn trip_and_wait(breaker: &CircuitBreaker, clock: &ManualClock) {
    trip(breaker, clock);
    let open = breaker.try_acquire().expect_err("open");
    clock.advance(open.retry_after().expect("not isolated"));
}

/// Takes permits until the first rejection, but at most 100.
pub(crate) fn take_all(breaker: &CircuitBreaker) -> Vec<Permit> {
    (0..100).map_while(|_| breaker.try_acquire().ok()).collect()
}

/// The events that an observer received.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events(Arc<Mutex<Vec<BreakerEvent>>>);

impl Events {
    pub(crate) fn observer(&self) -> impl Fn(&BreakerEvent) + Send + Sync + 'static {
        let events = Arc::clone(&self.0);
        move |event| events.lock().expect("no panic").push(*event)
    }

    /// Returns the events that have arrived since the previous `take`.
    pub(crate) fn take(&self) -> Vec<BreakerEvent> {
        std::mem::take(&mut self.0.lock().expect("no panic"))
    }
}

/// Asserts that a stalled service is healthy again after two minutes.
///
/// Between them, the processes make 48 calls per second. The service can handle 80, finishes even
/// the calls that have timed out, and begins with a backlog of 5 s. Callers cancel after their
/// `patience`.
pub(crate) async fn assert_fleet_recovers(
    processes: usize,
    patience: Duration,
    configure: impl FnOnce(PolicyBuilder) -> PolicyBuilder,
) {
    let options = Policy::builder().timeout(5 * SECOND).attempt_timeout(SECOND).idempotent();
    let options = configure(options);
    let fleet: Vec<_> = (0..processes).map(|_| options.clone().build().unwrap()).collect();

    let end_of_backlog = Arc::new(Mutex::new(Instant::now() + 5 * SECOND));
    let mut calls = Vec::new();
    for policy in fleet.iter().cycle().take(48 * 180) {
        let policy = policy.clone();
        let end_of_backlog = Arc::clone(&end_of_backlog);
        let request = move |_| {
            let mut end = end_of_backlog.lock().unwrap();
            *end = Instant::now().max(*end) + SECOND / 80;
            sleep_until(*end).map(Ok::<(), ()>)
        };
        let call = async move { policy.call_async(request).await };
        calls.push(tokio::spawn(timeout(patience, call)));
        sleep(SECOND / 48).await;
    }

    for call in calls.split_off(48 * 120) {
        assert_eq!(call.await.unwrap(), Ok(Ok(())));
    }
}
