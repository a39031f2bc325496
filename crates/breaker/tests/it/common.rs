//! A runtime with manual time, which passes only when every future waits.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use voussoir_breaker::{BreakerEvent, ManualClock, Nanos, Sleep};

/// Manual time and the timers that wait for it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sim {
    pub(crate) clock: ManualClock,
    due: Arc<Mutex<Vec<Nanos>>>,
}

impl Sim {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    pub(crate) fn now(&self) -> Nanos {
        self.clock.now()
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.clock.now().as_duration()
    }

    /// Returns the number of running timers.
    pub(crate) fn timers(&self) -> usize {
        self.due.lock().expect("no panic").len()
    }

    /// Returns a blocking sleep function that moves the time.
    pub(crate) fn blocking(&self) -> impl FnMut(Duration) + use<> {
        let clock = self.clock.clone();
        move |delay| clock.advance(delay)
    }

    /// Polls `future` until it is ready.
    pub(crate) fn block_on<F: Future>(&self, future: F) -> F::Output {
        self.poll_times(usize::MAX, future).expect("polled until ready")
    }

    /// Polls `future` at most this many times and then drops it.
    pub(crate) fn poll_times<F: Future>(&self, times: usize, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        for _ in 0..times {
            if let Poll::Ready(output) = poll(future.as_mut()) {
                return Some(output);
            }
            let next = self.due.lock().expect("no panic").iter().min().copied();
            self.clock.set(next.expect("the future waits for a timer").max(self.now()));
        }
        None
    }
}

impl Sleep for Sim {
    type Future = Timer;

    fn sleep(&self, duration: Duration) -> Timer {
        let due = self.now().saturating_add(duration);
        self.due.lock().expect("no panic").push(due);
        Timer { sim: self.clone(), due }
    }
}

#[derive(Debug)]
pub(crate) struct Timer {
    sim: Sim,
    due: Nanos,
}

impl Future for Timer {
    type Output = ();

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<()> {
        if self.sim.now() >= self.due { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let mut due = self.sim.due.lock().expect("no panic");
        let index = due.iter().position(|&other| other == self.due).expect("registered");
        due.swap_remove(index);
    }
}

pub(crate) fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

/// The events that an observer received.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events(Arc<Mutex<Vec<BreakerEvent>>>);

impl Events {
    pub(crate) fn observer(&self) -> impl Fn(&BreakerEvent) + Send + Sync + 'static {
        let events = Arc::clone(&self.0);
        move |event| events.lock().expect("no panic").push(*event)
    }

    /// Returns the events since the last call.
    pub(crate) fn take(&self) -> Vec<BreakerEvent> {
        std::mem::take(&mut self.0.lock().expect("no panic"))
    }
}

/// Returns the larger size with `VOUSSOIR_LONG=1`.
pub(crate) fn sized(short: usize, long: usize) -> usize {
    if std::env::var_os("VOUSSOIR_LONG").is_some_and(|value| value == "1") { long } else { short }
}
