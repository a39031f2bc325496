//! Why a provider did not take a message, and what that says about the provider.

use voussoir::breaker::ErrorClass;

#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// The rate limit or the bulkhead had no capacity, so the provider was not called.
    #[error("busy")]
    Busy,
    /// No other provider could deliver the message either.
    #[error("unknown address")]
    UnknownAddress,
    /// The provider works, but does not take this message now.
    #[error("{0}")]
    Declined(String),
    #[error("{0}")]
    Failed(String),
}

impl SendError {
    /// Returns the class for the breaker. Otherwise, one person's address or text could open it for all.
    pub(super) fn class(&self) -> ErrorClass {
        if matches!(self, Self::Failed(_)) { ErrorClass::Transient } else { ErrorClass::Permanent }
    }
}
