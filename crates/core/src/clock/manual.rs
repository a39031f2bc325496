use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;
use std::{fmt, mem};

use parking_lot::Mutex;

use crate::Nanos;

/// How many times sleeping tasks yield before an auto-advancing clock jumps ahead, so that other
/// tasks get a chance to run first. One yield is not enough, because tokio may poll other tasks 61
/// times before it polls a test's main future again.
const YIELDS_PER_STEP: u32 = 128;

/// A mock clock that you advance manually, for tests and simulations.
///
/// Pass it to any builder with `.clock(&manual)`. A task that sleeps on this clock waits until you
/// move the time forward, unless you use [`auto_advance`](Self::auto_advance).
///
/// ```
/// use std::time::Duration;
/// # mod voussoir { pub use voussoir_core as time; }
/// use voussoir::time::{Clock, ManualClock, Nanos};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), tokio::task::JoinError> {
/// let manual = ManualClock::new();
/// let clock = Clock::from(&manual);
/// let task = tokio::spawn(async move {
///     clock.sleep(Duration::from_mins(1)).await;
///     clock.now()
/// });
/// tokio::task::yield_now().await; // in a `#[tokio::test]`, the task now begins to sleep
///
/// manual.advance(Duration::from_mins(1));
/// assert_eq!(task.await?, Nanos::from_secs(60));
/// # Ok(()) }
/// ```
///
/// The clock starts at 0, which counts as midnight UTC. Its clones share their time.
#[doc(alias = "MockClock", alias = "FakeClock")]
#[derive(Clone, Default)]
pub struct ManualClock(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    now: Nanos,
    is_auto_advancing: bool,
    /// How often sleeping tasks have yielded since the time changed or a sleep began.
    yields: u32,
    sleeps: BTreeMap<SleepKey, Waker>,
    next_id: u64,
}

/// The time when a sleep ends, and a number that distinguishes sleeps with the same end.
type SleepKey = (Nanos, u64);

impl ManualClock {
    /// Creates a clock that shows [`Nanos::ZERO`].
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a clock that jumps ahead by itself when a task sleeps, or waits for a retry or a
    /// rate limit, so that delays take no real time.
    ///
    /// ```
    /// use std::time::Duration;
    /// # mod voussoir { pub use voussoir_core as time; }
    /// use voussoir::time::{Clock, ManualClock, Nanos};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() {
    /// let clock = Clock::from(&ManualClock::auto_advance());
    /// clock.sleep(Duration::from_hours(1)).await;
    /// assert_eq!(clock.now(), Nanos::from_secs(3600));
    /// # }
    /// ```
    ///
    /// Concurrent sleeps finish in the order of their end times. The clock cannot see tasks that
    /// still run on other threads, so assert exact times only on a single-threaded runtime.
    ///
    /// Unlike with tokio's paused time, timeouts do not advance the clock, so a call can wait for
    /// real I/O, as long as no other task sleeps. To trigger a timeout, make the work sleep on this
    /// clock, or call [`advance`](Self::advance).
    pub fn auto_advance() -> Self {
        Self(Arc::new(Mutex::new(State { is_auto_advancing: true, ..State::default() })))
    }

    /// Returns the current time.
    pub fn now(&self) -> Nanos {
        self.0.lock().now
    }

    /// Moves the time forward, at most to [`Nanos::MAX`], and wakes the tasks whose sleep has
    /// ended.
    pub fn advance(&self, by: Duration) {
        self.change(|now| now.saturating_add(by));
    }

    /// Sets the time, and wakes the tasks whose sleep has ended.
    ///
    /// You can set the time back to simulate a faulty clock. A sleep that has already begun keeps
    /// its original end time.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_core as time; }
    /// use voussoir::time::{ManualClock, Nanos};
    ///
    /// let clock = ManualClock::new();
    /// clock.set(Nanos::from_secs(60));
    /// let start = clock.now();
    ///
    /// clock.set(Nanos::from_secs(10));
    /// assert!(clock.now().saturating_duration_since(start).is_zero());
    /// ```
    pub fn set(&self, now: Nanos) {
        self.change(|_| now);
    }

    pub(super) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn change(&self, to: impl FnOnce(Nanos) -> Nanos) {
        let mut state = self.0.lock();
        let now = to(state.now);
        state.now = now;
        state.yields = 0;

        let later = state.sleeps.split_off(&(now, u64::MAX));
        let ended = mem::replace(&mut state.sleeps, later);
        // Wakers and their destructors may use this clock, so they never run under the lock.
        drop(state);
        ended.into_values().for_each(Waker::wake);
    }

    pub(super) async fn sleep(&self, time: Duration) {
        let Some(sleep) = RunningSleep::begin(&self.0, time) else { return };
        let (end, _) = sleep.key;
        let advances = self.0.lock().is_auto_advancing && end != Nanos::MAX;

        let mut time_of_last_poll = None;
        poll_fn(|context| {
            let poll = sleep.poll(context.waker());
            if advances && poll.is_pending() {
                // Do not count the first yield after the time has changed. The tasks that the
                // change woke should run before the next jump, because they may begin shorter
                // sleeps.
                if time_of_last_poll == Some(self.now()) {
                    self.count_yield();
                }
                time_of_last_poll = Some(self.now());
                context.waker().wake_by_ref();
            }
            poll
        })
        .await;
    }

    /// Counts a sleeping task's yield, and advances to the earliest end after `YIELDS_PER_STEP` of
    /// them.
    fn count_yield(&self) {
        let mut state = self.0.lock();
        state.yields = state.yields.saturating_add(1);
        if state.yields < YIELDS_PER_STEP {
            return;
        }

        let next = state.sleeps.first_key_value().map(|(&(end, _), _)| end);
        drop(state);

        if let Some(end) = next.filter(|end| *end != Nanos::MAX) {
            self.change(|now| now.max(end));
        }
    }

    /// Waits until something else has advanced the clock by `time`.
    pub(super) async fn timer(&self, time: Duration) {
        if let Some(sleep) = RunningSleep::begin(&self.0, time) {
            poll_fn(|context| sleep.poll(context.waker())).await;
        }
    }
}

impl fmt::Debug for ManualClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ManualClock({})", self.now())
    }
}

struct RunningSleep<'a> {
    state: &'a Mutex<State>,
    key: SleepKey,
}

impl<'a> RunningSleep<'a> {
    /// Returns `None` if there is nothing to wait for.
    fn begin(state: &'a Mutex<State>, time: Duration) -> Option<Self> {
        let mut locked = state.lock();
        let end = locked.now.saturating_add(time);
        if end == locked.now {
            return None;
        }

        let key = (end, locked.next_id);
        locked.next_id += 1;
        locked.yields = 0;
        locked.sleeps.insert(key, Waker::noop().clone());
        Some(Self { state, key })
    }

    fn poll(&self, waker: &Waker) -> Poll<()> {
        let mut waker = waker.clone();
        let mut state = self.state.lock();
        let Some(stored) = state.sleeps.get_mut(&self.key) else { return Poll::Ready(()) };
        mem::swap(stored, &mut waker);
        Poll::Pending
    }
}

impl Drop for RunningSleep<'_> {
    fn drop(&mut self) {
        // Bind the waker, so that it is dropped after the lock is released. Its destructor may use
        // this clock, which would deadlock under the lock.
        let _waker = self.state.lock().sleeps.remove(&self.key);
    }
}
