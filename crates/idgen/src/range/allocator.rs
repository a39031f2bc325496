use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::task::Wake;
use core::convert::Infallible;
use core::fmt;
use core::future::poll_fn;
use core::mem;
use core::pin::{Pin, pin};
use core::sync::atomic::{AtomicBool, Ordering};
use core::task::{Context, Poll, Waker};
use std::thread;

use parking_lot::Mutex;
use voussoir_core::SystemClock;
use voussoir_core::internal::ReadClock;
use voussoir_core::internal::{QueueOrder, Visit, WaitQueue, Waiter, thread_waker};

use super::blocks::{Blocks, Step};
use super::{RangeBlock, RangeError};

/// An allocator of unique numbers from a shared counter, which it asks for blocks instead of single
/// numbers.
///
/// A number costs a lock and an addition, about 10 ns. When a tenth of a block is used, one caller
/// requests the next block, and the others continue. They wait only if no numbers are left.
///
/// Each thread sees its numbers increase. Numbers are never repeated, even if the source fails or
/// returns a wrong block. They may have gaps: a process that ends loses up to two blocks.
///
/// Tasks and threads can share an allocator. `E` is the error of the source.
///
/// ```
/// use std::convert::Infallible;
/// use std::sync::Arc;
/// use std::sync::atomic::{AtomicU64, Ordering};
/// use voussoir_idgen::{RangeAllocator, RangeBlock};
///
/// // In a service: UPDATE counters SET next = next + $n RETURNING next
/// let counter = Arc::new(AtomicU64::new(1));
/// let reserve = move |n| {
///     let counter = Arc::clone(&counter);
///     async move {
///         let start = counter.fetch_add(n, Ordering::SeqCst);
///         Ok::<_, Infallible>(RangeBlock::new(start..start + n, 0))
///     }
/// };
/// let keys = RangeAllocator::builder(reserve).block(100).build()?;
/// assert_eq!((keys.next()?, keys.next()?), (1, 2));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct RangeAllocator<E, C = SystemClock> {
    source: Source<E>,
    clock: C,
    state: Mutex<State<E>>,
    signal: Arc<Signal>,
}

pub(super) type Source<E> = Box<dyn Fn(u64) -> Request<E> + Send + Sync>;
pub(super) type Request<E> = Pin<Box<dyn Future<Output = Result<RangeBlock, E>> + Send>>;

struct State<E> {
    blocks: Blocks,
    /// The request in progress, except while a caller polls it. It belongs to no caller, so any of
    /// them can continue it if the one that began it is dropped or no longer polled.
    request: Option<Request<E>>,
    /// How many requests have ended.
    ended: u64,
    /// The error of the last request.
    error: Option<RangeError<E>>,
    /// How many callers wait for a request.
    waiting: usize,
}

/// The waker of requests: wakes all callers, since each of them may be one that is no longer
/// polled.
struct Signal {
    callers: WaitQueue<(), ()>,
    /// Whether the request can make progress, so that only one of the woken callers polls it.
    is_ready: AtomicBool,
}

impl Signal {
    fn join(&self) -> Waiter<'_, (), ()> {
        let Ok(waiter) = self.callers.join((), QueueOrder::FIFO, |_| Ok::<_, Infallible>(()));
        waiter
    }

    fn wake_callers(&self) {
        self.callers.with(|callers| callers.serve(|()| Visit::Answer(())));
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.is_ready.store(true, Ordering::Release);
        self.wake_callers();
    }
}

impl<E, C> RangeAllocator<E, C> {
    pub(super) fn new(source: Source<E>, blocks: Blocks, clock: C) -> Self {
        let state = State { blocks, request: None, ended: 0, error: None, waiting: 0 };
        let signal = Signal { callers: WaitQueue::new(), is_ready: AtomicBool::new(false) };
        Self { source, clock, state: Mutex::new(state), signal: Arc::new(signal) }
    }

    /// Takes a number if that is all there is to do.
    fn take(&self) -> Option<u64> {
        let mut state = self.state.lock();
        if state.blocks.is_due() { None } else { state.blocks.take() }
    }

    /// Polls the request once. Returns whether it has ended.
    fn poll_request(&self, mut request: Request<E>) -> Poll<()> {
        let waker = Waker::from(Arc::clone(&self.signal));
        let end_on_panic = EndOnPanic { allocator: self };
        let answer = request.as_mut().poll(&mut Context::from_waker(&waker));
        mem::forget(end_on_panic);
        let Poll::Ready(answer) = answer else {
            self.state.lock().request = Some(request);
            // Callers that were woken in the meantime found no request to poll.
            if self.signal.is_ready.load(Ordering::Acquire) {
                self.signal.wake_callers();
            }
            return Poll::Pending;
        };
        drop(request);
        self.end_request(|blocks| match answer {
            Ok(block) => blocks.add(&block).err(),
            Err(error) => {
                blocks.fail();
                Some(RangeError::Source(Arc::new(error)))
            }
        });
        Poll::Ready(())
    }

    fn end_request(&self, end: impl FnOnce(&mut Blocks) -> Option<RangeError<E>>) {
        let mut state = self.state.lock();
        state.ended += 1;
        let error = end(&mut state.blocks);
        let last_error = mem::replace(&mut state.error, error);
        drop(state);
        drop(last_error);
        self.signal.wake_callers();
    }
}

impl<E, C: ReadClock> RangeAllocator<E, C> {
    /// Returns the next number. Blocks the thread while no numbers are left.
    ///
    /// The thread may also run the source. If the source needs a runtime such as tokio, call `next`
    /// only from threads that have entered it, or use [`next_async`](Self::next_async).
    ///
    /// # Errors
    ///
    /// Returns an error if no numbers are left and the source failed. While there are numbers,
    /// failures are not reported, and the source is asked again later.
    ///
    /// # Panics
    ///
    /// Panics if the source panics. Other callers then ask it again.
    pub fn next(&self) -> Result<u64, RangeError<E>> {
        if let Some(number) = self.take() {
            return Ok(number);
        }
        let waker = thread_waker();
        let mut next = pin!(self.next_async());
        loop {
            if let Poll::Ready(next) = next.as_mut().poll(&mut Context::from_waker(&waker)) {
                return next;
            }
            thread::park();
        }
    }

    /// Returns the next number. Works on any runtime.
    ///
    /// Dropping the future uses no number. A future that is not polled delays no other caller.
    ///
    /// # Errors
    ///
    /// Returns an error if no numbers are left and the source failed. While there are numbers,
    /// failures are not reported, and the source is asked again later.
    ///
    /// # Panics
    ///
    /// Panics if the source panics. Other callers then ask it again.
    pub async fn next_async(&self) -> Result<u64, RangeError<E>> {
        if let Some(number) = self.take() {
            return Ok(number);
        }
        self.state.lock().waiting += 1;
        let mut caller = Caller { allocator: self, waiter: self.signal.join(), request: None };
        poll_fn(|context| caller.poll(context)).await
    }
}

/// A caller that requests a block or waits for one.
struct Caller<'a, E, C> {
    allocator: &'a RangeAllocator<E, C>,
    waiter: Waiter<'a, (), ()>,
    /// The number of the request that this caller waits for.
    request: Option<u64>,
}

impl<E, C: ReadClock> Caller<'_, E, C> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<u64, RangeError<E>>> {
        let RangeAllocator { source, clock, state, signal } = self.allocator;
        // Register before looking at the state, so that no wake-up in between is lost.
        while Pin::new(&mut self.waiter).poll(context).is_ready() {
            self.waiter = signal.join();
        }
        loop {
            let mut state = state.lock();
            if self.request != Some(state.ended) {
                if self.request.is_some() {
                    if let Some(number) = state.blocks.take() {
                        return Poll::Ready(Ok(number));
                    }
                    if let Some(error) = &state.error {
                        return Poll::Ready(Err(error.clone()));
                    }
                }
                match state.blocks.step(|| clock.now()) {
                    Step::Take(number) => return Poll::Ready(Ok(number)),
                    Step::Request(n) => {
                        state.request = Some(source(n));
                        signal.is_ready.store(true, Ordering::Release);
                    }
                    Step::Wait => {}
                }
                self.request = Some(state.ended);
            }
            let is_ready = |_: &mut _| signal.is_ready.swap(false, Ordering::AcqRel);
            let Some(request) = state.request.take_if(is_ready) else { return Poll::Pending };
            drop(state);
            if self.allocator.poll_request(request).is_pending() {
                return Poll::Pending;
            }
        }
    }
}

/// Cancels the request if nobody waits for it any more, so that it does not keep a connection.
impl<E, C> Drop for Caller<'_, E, C> {
    fn drop(&mut self) {
        let mut state = self.allocator.state.lock();
        state.waiting -= 1;
        if state.waiting == 0
            && let Some(request) = state.request.take()
        {
            state.blocks.fail();
            state.ended += 1;
            drop(state);
            drop(request);
        }
    }
}

/// Ends the request when its future panics, so that the other callers ask the source again.
struct EndOnPanic<'a, E, C> {
    allocator: &'a RangeAllocator<E, C>,
}

impl<E, C> Drop for EndOnPanic<'_, E, C> {
    fn drop(&mut self) {
        self.allocator.end_request(|blocks| {
            blocks.fail();
            None
        });
    }
}

impl<E, C> fmt::Debug for RangeAllocator<E, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.lock();
        f.debug_struct("RangeAllocator").field("blocks", &state.blocks).finish_non_exhaustive()
    }
}
