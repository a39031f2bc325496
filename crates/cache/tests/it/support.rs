//! Helpers that several tests share.

use std::hash::Hash;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};
use voussoir_cache::Eviction::{Fifo, Lfu, Lru, Random, S3Fifo, TinyLfu};
use voussoir_cache::write_behind::{Store, WriteBehind, WriteBehindBuilder};
use voussoir_cache::{CacheEvent, Clock, Eviction, RemovalCause};
use voussoir_core::Nanos;

pub(crate) const SEC: Duration = Duration::from_secs(1);

pub(crate) const POLICIES: [Eviction; 6] = [S3Fifo, TinyLfu, Lru, Lfu, Fifo, Random];

/// The mode of a write-behind queue.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mode {
    Ordered,
    Unordered,
    Exact,
}

impl Mode {
    pub(crate) fn builder<K: Hash + Eq + Clone, V: Clone>(self) -> WriteBehindBuilder<K, V> {
        match self {
            Self::Ordered => WriteBehind::builder().ordered(),
            Self::Unordered => WriteBehind::builder().unordered(),
            Self::Exact => WriteBehind::builder().exact(),
        }
    }
}

/// Builds a queue, and returns its task for the test to poll or drop.
pub(crate) fn build_with_task<K, V>(
    options: WriteBehindBuilder<K, V>,
    store: impl Store<K, V>,
) -> (WriteBehind<K, V>, BoxFuture<'static, ()>)
where
    K: Hash + Eq + Clone + Send + Sync + 'static,
    V: Clone + Send + Sync + 'static,
{
    let mut task = None;
    let queue = options.build(store, |future| task = Some(future)).unwrap();
    (queue, task.unwrap())
}

/// Returns each mode, and prints it, so that a test's output shows in which mode it failed.
pub(crate) fn all_modes() -> impl Iterator<Item = Mode> {
    [Mode::Ordered, Mode::Unordered, Mode::Exact]
        .into_iter()
        .inspect(|mode| println!("mode: {mode:?}"))
}

/// Returns the two modes in which a change can replace another.
pub(crate) fn modes() -> impl Iterator<Item = Mode> {
    all_modes().take(2)
}

/// Returns a clock that follows tokio's paused time even without the `tokio` feature.
pub(crate) fn tokio_clock() -> Clock {
    let start = Instant::now();
    Clock::new(move || Nanos::from_duration(start.elapsed()), sleep)
}

/// Returns an observer that reports only removed entries.
pub(crate) fn removals<K: 'static, V: 'static>(
    report: impl Fn(&K, &V, RemovalCause) + Send + Sync + 'static,
) -> impl Fn(&CacheEvent<'_, K, V>) + Send + Sync + 'static {
    move |event| {
        if let CacheEvent::Removed { key, value, cause, .. } = event {
            report(key, value, *cause);
        }
    }
}

/// A future that a test polls by hand, so that it can be dropped at any await point.
pub(crate) struct Polled<F> {
    future: Pin<Box<F>>,
    flag: Arc<Flag>,
    waker: Waker,
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl<F: Future> Polled<F> {
    pub(crate) fn new(future: F) -> Self {
        let flag = Arc::new(Flag(AtomicBool::new(true)));
        Self { future: Box::pin(future), waker: Arc::clone(&flag).into(), flag }
    }

    pub(crate) fn poll(&mut self) -> Poll<F::Output> {
        self.flag.0.store(false, Ordering::SeqCst);
        self.future.as_mut().poll(&mut Context::from_waker(&self.waker))
    }

    /// Returns whether the future was woken since its last poll, or has not been polled yet.
    pub(crate) fn is_woken(&self) -> bool {
        self.flag.0.load(Ordering::SeqCst)
    }
}

/// Polls a future once, asserts that it is pending, and returns it.
pub(crate) fn started<F: Future>(future: F) -> Polled<F> {
    let mut future = Polled::new(future);
    assert!(future.poll().is_pending());
    future
}

/// Polls woken futures until all are ready. Panics if none is woken, because that is a deadlock.
pub(crate) fn run_all<F: Future>(futures: Vec<Polled<F>>) -> Vec<F::Output> {
    let mut futures: Vec<_> = futures.into_iter().map(|future| (Some(future), None)).collect();
    while futures.iter().any(|(future, _)| future.is_some()) {
        let mut progress = false;
        for (future, output) in &mut futures {
            let Some(polled) = future.as_mut().filter(|polled| polled.is_woken()) else { continue };
            progress = true;
            if let Poll::Ready(ready) = polled.poll() {
                *output = Some(ready);
                *future = None;
            }
        }
        assert!(progress, "all futures wait, and none is woken");
    }
    futures.into_iter().filter_map(|(_, output)| output).collect()
}

pub(crate) fn run<F: Future>(future: F) -> F::Output {
    run_all(vec![Polled::new(future)]).remove(0)
}

/// A future that returns `Pending` the given number of times, and wakes itself each time.
pub(crate) struct YieldTimes(pub(crate) usize);

impl Future for YieldTimes {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.0 == 0 {
            return Poll::Ready(());
        }
        self.0 -= 1;
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// The body of a loader that panics.
pub(crate) fn panics() -> Result<u32, &'static str> {
    panic!("intended")
}
