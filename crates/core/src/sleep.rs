use core::time::Duration;

#[cfg(feature = "std")]
use crate::clock::{BoxedSleep, Clock};

/// A timer for asynchronous code.
///
/// Functions that wait take one of these, so that they work with every runtime. Every
/// function from a [`Duration`] to a future is a `Sleep`, for example `tokio::time::sleep`. You can also pass
/// a [`Clock`], or `TokioSleep` with the feature `tokio`.
///
/// ```
/// use std::time::Duration;
/// use voussoir_core::Sleep;
///
/// async fn wait_a_second(sleep: impl Sleep) {
///     sleep.sleep(Duration::from_secs(1)).await;
/// }
///
/// let waiting = wait_a_second(|_: Duration| async { /* the timer of your runtime */ });
/// # drop(waiting);
/// ```
pub trait Sleep {
    /// The future returned by [`sleep`](Self::sleep). Dropping it cancels the timer.
    type Future: Future<Output = ()>;

    /// Returns a future that completes after `duration`.
    fn sleep(&self, duration: Duration) -> Self::Future;
}

impl<F, Fut> Sleep for F
where
    F: Fn(Duration) -> Fut,
    Fut: Future<Output = ()>,
{
    type Future = Fut;

    #[inline]
    fn sleep(&self, duration: Duration) -> Fut {
        self(duration)
    }
}

#[cfg(feature = "std")]
impl Sleep for Clock {
    type Future = BoxedSleep;

    fn sleep(&self, duration: Duration) -> BoxedSleep {
        let clock = self.clone();
        alloc::boxed::Box::pin(async move { clock.sleep(duration).await })
    }
}

/// The timer of the tokio runtime. It follows the runtime's paused time in tests.
#[cfg(feature = "tokio")]
#[derive(Clone, Copy, Debug, Default)]
pub struct TokioSleep;

#[cfg(feature = "tokio")]
impl Sleep for TokioSleep {
    type Future = tokio::time::Sleep;

    #[inline]
    fn sleep(&self, duration: Duration) -> Self::Future {
        tokio::time::sleep(duration)
    }
}
