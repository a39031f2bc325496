//! The handle of a bulkhead: a lock around its permits and its queue, and the ways to wait.

pub(crate) mod builder;
pub(crate) mod registry;
mod state;

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_util::future::{Either, select};
use parking_lot::Mutex;
use voussoir_core::Clock;
use voussoir_core::internal::block_on;

use self::builder::BulkheadBuilder;
use self::state::State;
use crate::circuit_breaker::Admission;
use crate::error::BulkheadError;
use crate::event::BreakerEvent;
use crate::permit::{Issuer, Permit};

/// The timers of tokio stand still while a thread blocks their runtime. This clock has a timer of its own.
pub(crate) static BLOCKING_TIMER: Clock = Clock::wall();

/// A limit for the number of calls that run at the same time. Other calls wait in a queue or are refused.
///
/// Pass its builder to [`PolicyBuilder::bulkhead`](crate::PolicyBuilder::bulkhead), or ask for permits yourself.
/// Clones share their permits. For a limit per user, see [`BulkheadRegistry`](crate::BulkheadRegistry).
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } }
/// use voussoir::breaker::{Bulkhead, BulkheadError};
///
/// let pool = Bulkhead::builder(2).build();
/// let (first, second) = (pool.try_acquire()?, pool.try_acquire()?);
/// assert_eq!(pool.try_acquire().unwrap_err(), BulkheadError::Full);
/// drop(first);
/// assert!(pool.try_acquire().is_ok());
/// # Ok::<(), BulkheadError>(())
/// ```
///
/// # Order
///
/// Calls are served in the order in which they arrived. A free permit is reserved for the first waiting call for
/// 10 ms. After that, the next call may take it. So a future that you keep without polling it, as
/// `buffer_unordered` does, cannot block others.
#[derive(Clone, Debug)]
pub struct Bulkhead(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    options: BulkheadBuilder,
    state: Mutex<State>,
}

impl Bulkhead {
    /// Creates a builder for a bulkhead with `limit` permits. A limit of 0 refuses all calls.
    pub fn builder(limit: u32) -> BulkheadBuilder {
        BulkheadBuilder::new(limit)
    }

    /// Takes a permit if one is free.
    ///
    /// # Errors
    ///
    /// Returns [`BulkheadError::Full`] if all permits are in use or reserved for waiting calls.
    pub fn try_acquire(&self) -> Result<Permit, BulkheadError> {
        self.take().ok_or_else(|| self.refuse(BulkheadError::Full))
    }

    /// Takes a permit. Blocks the thread while none is free. `max_wait` is real time, whatever the clock.
    ///
    /// # Errors
    ///
    /// Returns an error if the queue is full, the wait takes too long, or the limit is 0.
    pub fn acquire(&self) -> Result<Permit, BulkheadError> {
        block_on(self.acquire_within(Duration::MAX, &BLOCKING_TIMER))
    }

    /// Takes a permit. Waits while none is free. Dropping the future leaves the queue.
    ///
    /// # Errors
    ///
    /// Returns an error if the queue is full, the wait takes too long, or the limit is 0.
    pub async fn acquire_async(&self) -> Result<Permit, BulkheadError> {
        self.acquire_within(Duration::MAX, &self.0.options.clock).await
    }

    /// Returns the number of permits that are not in use.
    pub fn available(&self) -> u32 {
        self.0.state.lock().available()
    }

    /// Returns the number of waiting calls.
    pub fn waiting(&self) -> usize {
        self.0.state.lock().waiting()
    }

    /// Changes the number of permits. Running calls continue.
    pub fn set_limit(&self, limit: u32) {
        self.0.change(|state| state.limit = limit);
    }

    /// Like `try_acquire`, but does not tell the observer.
    pub(crate) fn take(&self) -> Option<Permit> {
        self.0.change(State::take_for_new_call).then(|| self.permit())
    }

    pub(crate) async fn acquire_within(
        &self,
        time: Duration,
        timer: &Clock,
    ) -> Result<Permit, BulkheadError> {
        match self.take() {
            Some(permit) => Ok(permit),
            // Boxed, so that calls that do not wait reserve no space for timers.
            None => Box::pin(self.wait(time, timer)).await.map_err(|error| self.refuse(error)),
        }
    }

    async fn wait(&self, time: Duration, timer: &Clock) -> Result<Permit, BulkheadError> {
        let BulkheadBuilder { queue, max_wait, .. } = self.0.options;
        let position = self.0.change(|state| state.join(queue))?;
        let waiter = Waiter { shared: &self.0, position };
        let too_late = timer.sleep(time.min(max_wait.unwrap_or(Duration::MAX)));
        match select(pin!(waiter.take_permit(timer)), pin!(too_late)).await {
            Either::Left((taken, _)) => taken.map(|()| self.permit()),
            Either::Right(_) => Err(BulkheadError::TimedOut),
        }
    }

    fn permit(&self) -> Permit {
        Permit::new(Arc::clone(&self.0), Admission::default())
    }

    fn refuse(&self, error: BulkheadError) -> BulkheadError {
        BreakerEvent::BulkheadRefused(error).send_to(&self.0.options.observer);
        error
    }
}

impl BulkheadBuilder {
    /// Creates the bulkhead. All values of the options are valid.
    pub fn build(self) -> Bulkhead {
        let state = Mutex::new(State::new(self.limit, self.clock.clone()));
        Bulkhead(Arc::new(Shared { options: self, state }))
    }
}

impl Shared {
    /// Changes the state under the lock, and then wakes the calls that can go on.
    fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.state.lock();
        let result = change(&mut state);
        if state.waiting() > 0 {
            let wakers = state.reserve_free_permits();
            drop(state);
            wakers.into_iter().for_each(Waker::wake);
        }
        result
    }
}

impl Issuer for Shared {
    fn release(&self) {
        self.change(State::release);
    }
}

/// A call in the queue. A waker can own a future that uses the bulkhead, so none is dropped under the lock.
struct Waiter<'a> {
    shared: &'a Shared,
    position: u64,
}

impl Waiter<'_> {
    async fn take_permit(&self, timer: &Clock) -> Result<(), BulkheadError> {
        loop {
            let taken = poll_fn(|context| self.poll(context.waker()));
            // Nobody wakes this call if an earlier one does not take its permit.
            let recheck = async {
                let time = self.shared.state.lock().recheck_after();
                timer.sleep(time).await;
            };
            if let Either::Left((taken, _)) = select(taken, pin!(recheck)).await {
                return taken;
            }
        }
    }

    fn poll(&self, waker: &Waker) -> Poll<Result<(), BulkheadError>> {
        let mut waker = Some(waker.clone());
        self.shared.change(|state| state.poll(self.position, &mut waker))
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let _waker = self.shared.change(|state| state.leave(self.position));
    }
}
