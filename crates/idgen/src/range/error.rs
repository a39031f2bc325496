use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use voussoir_core::duration;

/// The error of an allocator that has no numbers left and could not get a new block.
#[derive(Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RangeError<E> {
    /// The source failed. All callers that waited for the same block share the error.
    #[error(transparent)]
    Source(Arc<E>),
    /// The source responded to neither a request nor its retry in time.
    #[error("source timed out: no block within the timeout of {}", duration::text(*timeout))]
    #[non_exhaustive]
    Timeout {
        /// The time that each of the requests had.
        timeout: Duration,
    },
    /// The source returned an empty block.
    #[error("invalid block {start}..{end}: expected 1 number or more")]
    Empty {
        /// The first number of the block.
        start: u64,
        /// The number after the last of the block.
        end: u64,
    },
    /// The block begins before the end of an earlier one, so its numbers may be in use.
    #[error("invalid block from {start}: expected {min} or more, where the last block ended")]
    Overlap {
        /// The first number of the block.
        start: u64,
        /// The end of the earlier block.
        min: u64,
    },
}

/// Does not need `E: Clone`.
impl<E> Clone for RangeError<E> {
    fn clone(&self) -> Self {
        match *self {
            Self::Source(ref error) => Self::Source(Arc::clone(error)),
            Self::Timeout { timeout } => Self::Timeout { timeout },
            Self::Empty { start, end } => Self::Empty { start, end },
            Self::Overlap { start, min } => Self::Overlap { start, min },
        }
    }
}
