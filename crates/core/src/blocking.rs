//! Lets blocking threads run the same code as async tasks.

use std::pin::pin;
use std::sync::Arc;
use std::task::Wake;
use std::task::{Context, Poll, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use crate::Clock;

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
pub fn sleep_blocking(clock: &Clock, time: Duration) {
    match clock.as_manual() {
        Some(manual) => manual.advance(time),
        None => thread::sleep(time),
    }
}

/// Like [`sleep_blocking`], but as a future for [`block_on`], so that a waker can end the sleep early. It needs no
/// runtime, because the blocked thread may be the one that would drive the runtime's timers.
pub async fn sleep_on_thread(clock: &Clock, time: Duration) {
    match clock.as_manual() {
        Some(manual) => manual.advance(time),
        None => Clock::wall().sleep(time).await,
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
