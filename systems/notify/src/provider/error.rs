//! Why a provider has not accepted a message.

use std::time::Duration;

/// The values of the `outcome` label in the metrics.
pub(super) const OUTCOMES: [&str; 7] =
    ["sent", "bounced", "rejected", "deferred", "throttled", "timed_out", "failed"];

/// The error of a call that was actually made, as opposed to one that the policy refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The address does not exist (a hard bounce).
    #[error("{0}")]
    Bounced(String),
    /// The provider works, but will never accept this message.
    #[error("{0}")]
    Rejected(String),
    /// The provider works, but does not accept this message now (a soft bounce).
    #[error("{0}")]
    Deferred(String),
    /// The provider has sent `Retry-After`, or a vendor's equivalent of that header.
    #[error("asked to retry after {0:.0?}")]
    Throttled(Duration),
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
    #[error("{0}")]
    Failed(String),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum NotSent {
    #[error(transparent)]
    Call(CallError),
    /// The bulkhead or the rate limit has no capacity now, but may have some after this time.
    #[error("busy")]
    Busy(Duration),
    /// Other calls for this recipient already hold all the bulkhead permits that one recipient may
    /// have.
    #[error("busy with this recipient")]
    ShareUsedUp,
    #[error("{cause} (breaker open)")]
    Open { cause: String, retry_after: Duration },
}

impl NotSent {
    /// Returns how long to postpone the message without using up an attempt. Returns `None` for a
    /// failed call, which does use up an attempt.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Call(CallError::Throttled(time))
            | Self::Busy(time)
            | Self::Open { retry_after: time, .. } => Some(*time),
            Self::ShareUsedUp => Some(Duration::ZERO),
            Self::Call(_) => None,
        }
    }
}

pub(super) fn outcome(result: &Result<(), CallError>) -> &'static str {
    match result {
        Ok(()) => "sent",
        Err(CallError::Bounced(_)) => "bounced",
        Err(CallError::Rejected(_)) => "rejected",
        Err(CallError::Deferred(_)) => "deferred",
        Err(CallError::Throttled(_)) => "throttled",
        Err(CallError::TimedOut(_)) => "timed_out",
        Err(CallError::Failed(_)) => "failed",
    }
}
