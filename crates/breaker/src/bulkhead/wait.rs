use core::future::poll_fn;
use core::pin::pin;
use core::task::{Poll, Waker};
use core::time::Duration;
use std::time::Instant;

use voussoir_core::Sleep;
use voussoir_core::internal::ReadClock;
use voussoir_core::internal::thread_waker;

use super::error::BulkheadError;
use super::queue::{Position, RESERVED_FOR};
use super::{Bulkhead, WAITING};
use crate::event::BreakerEvent;
use crate::permit::Permit;
use crate::sync::{Ordering, thread};

impl<C: ReadClock> Bulkhead<C> {
    /// Takes a permit if one is free.
    ///
    /// # Errors
    ///
    /// Returns [`BulkheadError::Full`] if all permits are in use or reserved for waiting calls.
    #[inline]
    pub fn try_acquire(&self) -> Result<Permit<'_, Self>, BulkheadError> {
        if self.take_fast() {
            return Ok(self.permit());
        }
        self.take().ok_or_else(|| self.refuse(BulkheadError::Full))
    }

    /// Takes a permit. Blocks the thread while none is free.
    ///
    /// # Errors
    ///
    /// Returns an error if the queue is full, the wait takes too long, or the limit is 0.
    pub fn acquire(&self) -> Result<Permit<'_, Self>, BulkheadError> {
        self.acquire_within(Duration::MAX)
    }

    /// Takes a permit. Waits while none is free.
    ///
    /// ```
    /// # #[cfg(feature = "tokio")] {
    /// use std::time::Duration;
    /// use voussoir_breaker::{Bulkhead, TokioSleep};
    ///
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let pool = Bulkhead::builder(1).queue(8).max_wait(Duration::from_secs(1)).build()?;
    /// let running = pool.acquire_async(TokioSleep).await?;
    /// assert!(pool.acquire_async(TokioSleep).await.is_err());
    /// drop(running);
    /// assert!(pool.acquire_async(TokioSleep).await.is_ok());
    /// # Ok(())
    /// # }
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if the queue is full, the wait takes too long, or the limit is 0.
    pub async fn acquire_async(
        &self,
        sleep: impl Sleep,
    ) -> Result<Permit<'_, Self>, BulkheadError> {
        self.acquire_async_within(Duration::MAX, sleep).await
    }

    /// Like [`acquire`](Self::acquire), but waits at most for `time`.
    pub(crate) fn acquire_within(&self, time: Duration) -> Result<Permit<'_, Self>, BulkheadError> {
        if let Some(permit) = self.take() {
            return Ok(permit);
        }
        let max_wait = self.max_wait.min(time);
        let waiter = self.enqueue(max_wait)?;
        let (start, waker) = (Instant::now(), thread_waker());
        loop {
            if let Poll::Ready(result) = waiter.poll(&waker) {
                return result.map_err(|error| self.refuse(error));
            }
            let left = max_wait.saturating_sub(start.elapsed());
            if left.is_zero() {
                return Err(self.refuse(BulkheadError::TimedOut));
            }
            park(left.min(self.recheck_after()));
        }
    }

    /// Like [`acquire_async`](Self::acquire_async), but waits at most for `time`.
    pub(crate) async fn acquire_async_within(
        &self,
        time: Duration,
        sleep: impl Sleep,
    ) -> Result<Permit<'_, Self>, BulkheadError> {
        if let Some(permit) = self.take() {
            return Ok(permit);
        }
        let max_wait = self.max_wait.min(time);
        let waiter = self.enqueue(max_wait)?;
        let limit = (max_wait < Duration::MAX).then(|| sleep.sleep(max_wait));
        let (mut limit, mut recheck) = (pin!(limit), pin!(sleep.sleep(self.recheck_after())));
        let result = poll_fn(|context| {
            if let Poll::Ready(result) = waiter.poll(context.waker()) {
                return Poll::Ready(result);
            }
            if let Some(limit) = limit.as_mut().as_pin_mut()
                && limit.poll(context).is_ready()
            {
                return Poll::Ready(Err(BulkheadError::TimedOut));
            }
            if recheck.as_mut().poll(context).is_ready() {
                // A call before this one may not have taken its permit.
                recheck.set(sleep.sleep(self.recheck_after()));
                context.waker().wake_by_ref();
            }
            Poll::Pending
        });
        result.await.map_err(|error| self.refuse(error))
    }

    /// Takes a permit if one is free. Returns `None` if the call can wait for one.
    ///
    /// For layers, which box a future only for calls that wait.
    #[doc(hidden)]
    pub fn take_or_wait(&self) -> Result<Option<Permit<'_, Self>>, BulkheadError> {
        match self.take() {
            None if self.max_waiting == 0 => Err(self.refuse(BulkheadError::Full)),
            permit => Ok(permit),
        }
    }

    /// Takes a permit if one is free. Unlike `try_acquire`, it does not notify the observer.
    pub(crate) fn take(&self) -> Option<Permit<'_, Self>> {
        let taken = self.take_fast()
            || self.word.load(Ordering::Acquire) & WAITING != 0
                && self.with_queue(|queue| {
                    let position = queue.next_position(self.newest_first);
                    self.take_in_order(queue, position)
                });
        taken.then(|| self.permit())
    }

    fn enqueue(&self, max_wait: Duration) -> Result<Waiter<'_, C>, BulkheadError> {
        if self.limit() == 0 {
            return Err(self.refuse(BulkheadError::ZeroLimit));
        }
        let position = self.with_queue(|queue| {
            let position = queue.next_position(self.newest_first);
            let has_room = queue.len() < self.max_waiting as usize;
            let enters = !max_wait.is_zero() && has_room;
            enters.then(|| {
                queue.insert(position);
                position
            })
        });
        let position = position.ok_or_else(|| self.refuse(BulkheadError::Full))?;
        Ok(Waiter { bulkhead: self, position })
    }

    /// Returns how soon a waiting call looks for permits that another one was woken for and left.
    ///
    /// One call that looks wakes the right one, so about 100 calls a second look, however many
    /// wait. Above 100 waiting calls, each looks once a second. Those that find a reserved permit
    /// look again when it is no longer reserved.
    fn recheck_after(&self) -> Duration {
        let queue = self.queue.lock();
        let is_reserved = queue.is_reserved(self.available(), self.clock.now());
        let looks = if is_reserved { 1 } else { queue.len().clamp(1, 100) };
        RESERVED_FOR * looks as u32
    }

    fn refuse(&self, error: BulkheadError) -> BulkheadError {
        self.observer.notify(|observe| observe(&BreakerEvent::BulkheadRefused(error)));
        error
    }
}

/// A call in the queue. Leaves the queue when it is dropped.
struct Waiter<'a, C: ReadClock> {
    bulkhead: &'a Bulkhead<C>,
    position: Position,
}

impl<'a, C: ReadClock> Waiter<'a, C> {
    fn poll(&self, waker: &Waker) -> Poll<Result<Permit<'a, Bulkhead<C>>, BulkheadError>> {
        let Self { bulkhead, position } = *self;
        // Clone the waker before and drop the old one after the lock is held: both may run code of
        // the runtime.
        let waker = waker.clone();
        let (result, _old) = bulkhead.with_queue(|queue| {
            if bulkhead.limit() == 0 {
                return (Poll::Ready(Err(BulkheadError::ZeroLimit)), None);
            }
            if bulkhead.take_in_order(queue, position) {
                return (Poll::Ready(Ok(())), queue.remove(position));
            }
            (Poll::Pending, queue.register(position, waker))
        });
        result.map_ok(|()| bulkhead.permit())
    }
}

impl<C: ReadClock> Drop for Waiter<'_, C> {
    fn drop(&mut self) {
        let _waker = self.bulkhead.with_queue(|queue| queue.remove(self.position));
    }
}

#[cfg(not(any(voussoir_loom, voussoir_shuttle)))]
fn park(time: Duration) {
    thread::park_timeout(time);
}

/// Models have no time.
#[cfg(any(voussoir_loom, voussoir_shuttle))]
fn park(_: Duration) {
    thread::park();
}
