use core::time::Duration;

use voussoir_core::internal;

use crate::breaker::error::CircuitOpen;
use crate::breaker::state::BreakerState;
use crate::breaker::stats::BreakerStats;
#[cfg(feature = "std")]
use crate::bulkhead::error::BulkheadError;
use crate::error::{ErrorClass, StopReason};

/// An event that a breaker, bulkhead, retry, or hedge reports to its observer.
///
/// Pass a closure to the `observer` method of a builder, or use an adapter from `observe`. The
/// thread that caused the event calls the closure, after the change and without holding a lock.
/// With the feature `std`, a panic in the closure does not affect the call.
///
/// ```
/// use std::sync::atomic::{AtomicU32, Ordering};
/// use std::sync::Arc;
/// use voussoir_breaker::{BreakerEvent, CircuitBreaker};
///
/// let refusals = Arc::new(AtomicU32::new(0));
/// let counter = Arc::clone(&refusals);
/// let breaker = CircuitBreaker::builder()
///     .observer(move |event| {
///         if matches!(event, BreakerEvent::CircuitOpen(_)) {
///             counter.fetch_add(1, Ordering::Relaxed);
///         }
///     })
///     .build()?;
/// breaker.isolate();
/// assert!(breaker.try_acquire().is_err());
/// assert_eq!(refusals.load(Ordering::Relaxed), 1);
/// # Ok::<(), voussoir_core::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub enum BreakerEvent {
    /// A circuit breaker changed its state. Reported exactly once for each change.
    StateChanged {
        /// The state before the change.
        from: BreakerState,
        /// The state after the change.
        to: BreakerState,
        /// The number of the new state. Threads may report changes in another order.
        generation: u32,
    },
    /// A circuit breaker refused a call.
    CircuitOpen(CircuitOpen),
    /// A circuit breaker in the state `MetricsOnly` would have opened. Reported once until the
    /// state changes.
    WouldOpen(BreakerStats),
    /// A bulkhead refused a call.
    #[cfg(feature = "std")]
    BulkheadRefused(BulkheadError),
    /// An attempt failed, and another one follows.
    Retrying {
        /// The number of the failed attempt, from 1.
        attempt: u32,
        /// The class of its error.
        class: ErrorClass,
        /// The delay before the next attempt.
        delay: Duration,
    },
    /// A call with retries succeeded.
    Succeeded {
        /// The number of attempts.
        attempts: u32,
    },
    /// A call with retries failed for good.
    GaveUp {
        /// The number of attempts.
        attempts: u32,
        /// The reason why no other attempt followed.
        reason: StopReason,
    },
    /// A hedge started another attempt of a slow call.
    HedgeStarted {
        /// The number of the new attempt, from 2.
        attempt: u32,
    },
    /// An attempt that a hedge started answered first.
    HedgeWon {
        /// The number of the attempt, from 2.
        attempt: u32,
    },
}

pub(crate) type Observer = internal::Observer<dyn Fn(&BreakerEvent) + Send + Sync>;
