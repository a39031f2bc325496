//! One handle that tells the time and waits. Code that read one clock and waited with another one
//! would spin as soon as a test controls only one of them.

pub(crate) mod manual;
pub(crate) mod system;

use std::fmt;
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use crate::Nanos;
use manual::ManualClock;

/// A source of time, together with the timer that waits for it.
///
/// ```
/// use std::time::Duration;
/// # mod voussoir { pub use voussoir_core::{self as time, *}; }
/// use voussoir::time::Clock;
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() {
/// let clock = Clock::system();
/// let start = clock.now();
/// clock.sleep(Duration::from_millis(10)).await;
/// assert!(clock.now().saturating_duration_since(start) >= Duration::from_millis(10));
/// # }
/// ```
///
/// # Which clock?
///
/// | You want | Use |
/// |---|---|
/// | to measure time in a service, or in a test with tokio's paused time | [`Clock::system`] |
/// | times that other processes or the next start understand | [`Clock::wall`] |
/// | to move the time by hand in a test | [`ManualClock`] |
/// | async retries and other delays that take no real time | [`ManualClock::auto_advance`] |
/// | the time and the timer of another runtime | [`Clock::new`] |
///
/// # Limits
///
/// On Linux, [`Clock::system`] stands still while the machine is suspended. If something must
/// expire on a laptop that sleeps, use [`Clock::wall`].
///
/// In browsers (`wasm32-unknown-unknown`), the standard library panics when it reads the time. Pass the
/// browser's time and timer to [`Clock::new`].
#[derive(Clone, Default)]
pub struct Clock(Source);

#[derive(Clone, Default)]
enum Source {
    #[default]
    System,
    Wall,
    Manual(ManualClock),
    Custom(Arc<Custom>),
}

struct Custom {
    now: Box<dyn Fn() -> Nanos + Send + Sync>,
    sleep: Box<dyn Fn(Duration) -> BoxedSleep + Send + Sync>,
}

pub(crate) type BoxedSleep = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Clock {
    /// Returns the monotonic clock of the operating system. This is the default.
    ///
    /// Its times mean nothing outside this process. With the feature `tokio`, it is the clock of the
    /// current runtime, so it follows the paused time of tests.
    ///
    /// Without this feature, or outside a tokio runtime, it waits with `futures-timer`. That crate
    /// works with every runtime, and starts one thread at the first wait of the process.
    pub const fn system() -> Self {
        Self(Source::System)
    }

    /// Returns the clock that shows the time of day, counted from 1970-01-01 00:00 UTC.
    ///
    /// This clock jumps when somebody sets the time of the machine. A jump does not change the length of
    /// a sleep. Tests cannot pause the time of day, so the clock always waits with `futures-timer`.
    pub const fn wall() -> Self {
        Self(Source::Wall)
    }

    /// Creates a clock from two functions of a runtime or a simulator.
    ///
    /// Both must use the same time: when the future of `sleep(time)` completes, `now` must have advanced
    /// by at least `time`.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_core::{self as time, *}; }
    /// use voussoir::time::{Clock, Nanos};
    ///
    /// // A clock that runs 60 times as fast.
    /// let start = tokio::time::Instant::now();
    /// let clock = Clock::new(
    ///     move || Nanos::from_duration(start.elapsed() * 60),
    ///     |time| tokio::time::sleep(time / 60),
    /// );
    /// ```
    pub fn new<F>(
        now: impl Fn() -> Nanos + Send + Sync + 'static,
        sleep: impl Fn(Duration) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let sleep = move |time| -> BoxedSleep { Box::pin(sleep(time)) };
        Self(Source::Custom(Arc::new(Custom { now: Box::new(now), sleep: Box::new(sleep) })))
    }

    /// Returns the current time.
    #[inline]
    pub fn now(&self) -> Nanos {
        match &self.0 {
            Source::System => system::now(),
            Source::Wall => system::time_of_day(),
            Source::Manual(clock) => clock.now(),
            Source::Custom(clock) => (clock.now)(),
        }
    }

    /// Waits until `time` has passed, counted from the first poll. Dropping the future cancels the timer.
    ///
    /// Inside a tokio runtime, the timer of [`Clock::system`] only runs while that runtime does.
    ///
    /// # Panics
    ///
    /// With the feature `tokio`, [`Clock::system`] panics inside a runtime that was built without
    /// `enable_time`, as all timers of tokio do. `#[tokio::main]` and `#[tokio::test]` enable it.
    pub async fn sleep(&self, time: Duration) {
        match &self.0 {
            Source::System => system::sleep(time).await,
            Source::Wall => system::sleep_without_runtime(time).await,
            Source::Manual(clock) => clock.sleep(time).await,
            Source::Custom(clock) => (clock.sleep)(time).await,
        }
    }

    /// Like [`sleep`](Self::sleep), for the time limit of another wait. It never advances a manual clock. Not part of
    /// the public API.
    #[doc(hidden)]
    pub async fn timer(&self, time: Duration) {
        match self.as_manual() {
            Some(clock) => clock.timer(time).await,
            None => self.sleep(time).await,
        }
    }

    /// Waits until this clock shows `end`, which is a time limit. [`Nanos::MAX`] means no limit, and needs no timer.
    pub(crate) async fn timer_until(&self, end: Nanos) {
        if end == Nanos::MAX {
            return pending().await;
        }
        #[cfg(feature = "tokio")]
        if matches!(self.0, Source::System)
            && let Some(timer) = system::tokio_timer(end)
        {
            return timer.await;
        }
        self.timer(end.saturating_duration_since(self.now())).await;
    }

    /// Returns the nanoseconds from this clock's time to the time of day. A manual clock is its own time of day.
    #[doc(hidden)]
    pub fn offset_to_time_of_day(&self) -> i64 {
        if matches!(self.0, Source::Wall | Source::Manual(_)) {
            return 0;
        }
        let now = self.now().as_nanos();
        system::time_of_day().as_nanos().wrapping_sub(now).cast_signed()
    }

    pub(crate) fn as_manual(&self) -> Option<&ManualClock> {
        if let Source::Manual(clock) = &self.0 { Some(clock) } else { None }
    }
}

/// Clocks are equal if they have the same source, so that builders can be compared.
impl PartialEq for Clock {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Source::System, Source::System) | (Source::Wall, Source::Wall) => true,
            (Source::Manual(one), Source::Manual(other)) => one.is_clone_of(other),
            (Source::Custom(one), Source::Custom(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }
}

impl From<&ManualClock> for Clock {
    fn from(clock: &ManualClock) -> Self {
        Self(Source::Manual(clock.clone()))
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Source::System => f.write_str("Clock::system()"),
            Source::Wall => f.write_str("Clock::wall()"),
            Source::Manual(clock) => clock.fmt(f),
            Source::Custom(_) => f.write_str("Clock::new(..)"),
        }
    }
}
