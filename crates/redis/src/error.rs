use std::time::Duration;

use thiserror::Error;
use voussoir_breaker::CircuitOpen;
use voussoir_core::ConfigError;
use voussoir_core::internal::RetryHint;

/// The error for a call to Redis that failed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RedisError {
    /// Redis did not answer in time. It may still have done what it was asked for.
    #[error("Redis did not answer within {0:?}")]
    TimedOut(Duration),
    /// Redis was not asked, because it did not answer the last calls.
    #[error("Redis was not asked because it did not answer before: {0}")]
    Open(CircuitOpen),
    /// The connection failed, or Redis refused the command. The source has the reason.
    #[error("Redis: {0}")]
    Failed(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The reply was not what the script returns. Another program may have written to the key.
    #[error("Redis sent an unexpected reply")]
    InvalidReply,
    /// Another process may have taken the [`SharedLock`](crate::SharedLock) before the work ended.
    #[error("the lock was lost before the work ended")]
    LockLost,
}

/// The error of a process that could not lease a worker.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// All workers are leased.
    #[error("all workers are leased{}", RetryHint(Some(*retry_after)))]
    NoneFree {
        /// The time until the first lease ends, if it is not renewed.
        retry_after: Duration,
    },
    /// Redis did not answer.
    #[error(transparent)]
    Call(#[from] RedisError),
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
}
