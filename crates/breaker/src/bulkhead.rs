pub(crate) mod builder;
pub(crate) mod error;
#[cfg(all(test, voussoir_loom))]
mod models;
mod queue;
#[cfg(all(test, voussoir_shuttle))]
mod schedules;
mod wait;

use core::time::Duration;

use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, Outcome, SystemClock};

use self::queue::{Position, Queue};
use crate::event::Observer;
use crate::permit::{Permit, PermitIssuer};
use crate::sync::{AtomicU32, AtomicU64, Mutex, Ordering};

/// Limits how many calls run at the same time. Other calls wait in a queue or are refused.
///
/// Share it in an `Arc`. Taking and ending a permit takes one atomic operation each while nobody
/// waits.
///
/// ```
/// use voussoir_breaker::{Bulkhead, BulkheadError};
///
/// let pool = Bulkhead::builder(2).build()?;
/// let (first, second) = (pool.try_acquire()?, pool.try_acquire()?);
/// assert_eq!(pool.try_acquire().unwrap_err(), BulkheadError::Full);
/// drop(first);
/// assert!(pool.try_acquire().is_ok());
/// # drop(second);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Order
///
/// Calls are served in the order in which they arrived, unless you set
/// [`newest_first`](crate::BulkheadBuilder::newest_first).
///
/// A free permit is reserved for the first waiting call for 10 ms. After that, any call may take
/// it, so that a future that you keep without polling it does not block others.
///
/// # Memory
///
/// About 250 bytes, and 100 bytes for each waiting call.
#[derive(Debug)]
pub struct Bulkhead<C = SystemClock> {
    /// The permits in use, and [`WAITING`] if calls are waiting:
    ///
    /// ```text
    ///  63       62       32 31            0
    /// ┌─────────┬──────────┬───────────────┐
    /// │ waiting │ 0        │ permits in use│
    /// └─────────┴──────────┴───────────────┘
    /// ```
    ///
    /// While `WAITING` is set, permits are taken only under the lock of the queue.
    word: AtomicU64,
    limit: AtomicU32,
    queue: Mutex<Queue>,
    max_waiting: u32,
    max_wait: Duration,
    newest_first: bool,
    observer: Observer,
    clock: C,
}

/// Makes the word larger than any limit.
const WAITING: u64 = 1 << 63;

impl<C: ReadClock> Bulkhead<C> {
    /// Returns the number of free permits.
    pub fn available(&self) -> u32 {
        self.limit().saturating_sub(self.in_use())
    }

    /// Returns the number of waiting calls.
    pub fn waiting(&self) -> usize {
        self.queue.lock().len()
    }

    /// Changes the number of permits. Running calls continue.
    pub fn set_limit(&self, limit: u32) {
        self.limit.store(limit, Ordering::Release);
        self.with_queue(|queue| {
            if limit == 0 {
                queue.wake_all();
            }
        });
    }

    fn limit(&self) -> u32 {
        self.limit.load(Ordering::Acquire)
    }

    fn in_use(&self) -> u32 {
        self.word.load(Ordering::Acquire) as u32
    }

    /// Takes a permit if one is free and nobody waits.
    #[inline]
    fn take_fast(&self) -> bool {
        let limit = u64::from(self.limit.load(Ordering::Relaxed));
        let mut word = self.word.load(Ordering::Relaxed);
        while word < limit {
            let next = word + 1;
            match self.word.compare_exchange_weak(word, next, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return true,
                Err(other) => word = other,
            }
        }
        false
    }

    /// Takes a permit for the call at `position`, unless all free ones belong to calls before it.
    ///
    /// Call this only inside [`with_queue`](Self::with_queue).
    fn take_in_order(&self, queue: &Queue, position: Position) -> bool {
        let free = self.available();
        if free == 0 || !queue.has_permit_for(position, free, self.clock.now()) {
            return false;
        }
        // Only other threads that end permits change the word now.
        self.word.fetch_add(1, Ordering::AcqRel);
        true
    }

    /// Runs `f` under the lock of the queue, and then wakes the first calls that can take free
    /// permits.
    fn with_queue<R>(&self, f: impl FnOnce(&mut Queue) -> R) -> R {
        let mut queue = self.queue.lock();
        // From now on, threads that end a permit look at the queue.
        self.word.fetch_or(WAITING, Ordering::AcqRel);
        let result = f(&mut queue);
        if queue.is_empty() {
            self.word.fetch_and(!WAITING, Ordering::AcqRel);
        } else if self.available() > 0 {
            queue.wake_next(self.available(), self.clock.now());
        }
        let woken = queue.take_woken();
        drop(queue);
        // A waker may run code of the runtime, so wake without holding the lock.
        woken.for_each(core::task::Waker::wake);
        result
    }

    fn permit(&self) -> Permit<'_, Self> {
        Permit::new(self, ())
    }

    #[inline]
    fn release(&self) {
        let word = self.word.fetch_sub(1, Ordering::AcqRel);
        if word & WAITING != 0 {
            self.with_queue(|_| {});
        }
    }
}

impl<C: ReadClock> PermitIssuer for Bulkhead<C> {
    type Ticket = ();

    #[inline]
    fn finish(&self, (): (), _: Outcome, _: impl Fn() -> Nanos) {
        self.release();
    }

    #[inline]
    fn abandon(&self, (): ()) {
        self.release();
    }

    fn now(&self) -> Nanos {
        self.clock.now()
    }
}
