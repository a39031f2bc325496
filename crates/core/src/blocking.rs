//! Lets blocking threads run the same code as async tasks.

use std::pin::pin;
use std::sync::Arc;
use std::task::Wake;
use std::task::{Context, Poll, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use crate::{Clock, Nanos};

/// Blocks the thread until `future` is ready. A future that is ready immediately causes no allocation.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        return output;
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// Blocks the thread for `time`. Advances a manual clock instead, because its test runs on this thread.
///
/// # Panics
///
/// Panics if `clock` follows tokio's time, and a test has paused it.
pub fn sleep_blocking(clock: &Clock, time: Duration) {
    if let Some(manual) = clock.as_manual() {
        return manual.advance(time);
    }

    let sleep = RealSleep::begin(clock);
    thread::sleep(time);
    sleep.assert_clock_has_moved();
}

/// Like [`sleep_blocking`], but as a future for [`block_on`], so that a waker can end the sleep early. It needs no
/// runtime, because the blocked thread may be the one that would drive the runtime's timers.
pub async fn sleep_on_thread(clock: &Clock, time: Duration) {
    if let Some(manual) = clock.as_manual() {
        return manual.advance(time);
    }

    let sleep = RealSleep::begin(clock);
    Clock::wall().sleep(time).await;
    sleep.assert_clock_has_moved();
}

/// A sleep in real time. If the clock stands still meanwhile, the caller would never reach its deadline.
struct RealSleep<'a> {
    clock: &'a Clock,
    start: Nanos,
    real_start: Instant,
}

impl<'a> RealSleep<'a> {
    fn begin(clock: &'a Clock) -> Self {
        Self { clock, start: clock.now(), real_start: Instant::now() }
    }

    fn assert_clock_has_moved(self) {
        let has_slept = !self.real_start.elapsed().is_zero();
        let is_paused = self.clock.can_pause() && has_slept && self.clock.now() == self.start;
        assert!(
            !is_paused,
            "a blocking call cannot wait while tokio's time is paused: use the async call, or a ManualClock"
        );
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
