use core::time::Duration;

use thiserror::Error;

/// The bulkhead refused a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BulkheadError {
    /// All permits are in use, and the queue is full.
    #[error("bulkhead full")]
    Full,
    /// No permit became free in time.
    #[error("bulkhead full: no permit in time")]
    TimedOut,
    /// The limit is 0, so no permit can become free.
    #[error("bulkhead has no permits: limit 0")]
    ZeroLimit,
}

impl BulkheadError {
    /// Returns the name for logs and labels, such as `timed_out`.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Full => "full",
            Self::TimedOut => "timed_out",
            Self::ZeroLimit => "zero_limit",
        }
    }

    /// Returns `None`: it is not known when a permit becomes free.
    pub const fn retry_after(&self) -> Option<Duration> {
        None
    }
}
