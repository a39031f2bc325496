//! Design 4: a client that sends faster than Redis counts is slowed down (backpressure), and the others are not.
//!
//! The commands of a connection wait for Redis together. Many callers can share a connection, and none of them should wait
//! for the timeouts of the others. But a connection reads its next command only when the last one is admitted:
//!
//! | Bound | Held until | What it prevents |
//! |---|---|---|
//! | [`WINDOW`] of each connection | the reply is written | a client that never reads fills the memory |
//! | [`MAX_IN_FLIGHT`] of the node, shared fairly by address | Redis has answered | a burst of one client makes the calls of others expire in the queue |
//!
//! Each connection has at most one command that waits for admission, so the connections of one address take turns too.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use voussoir::breaker::{Bulkhead, BulkheadError, BulkheadPermit};

use crate::backend::Backend;

/// The maximum bytes of the commands of one connection that have no reply yet.
const WINDOW: u32 = 64 << 10;

/// The maximum number of commands in a window.
pub(crate) const MAX_COMMANDS: u32 = 256;

/// The approximate memory of an argument, in addition to its bytes.
const ARGUMENT_OVERHEAD: usize = 40;

/// Twice what the connection to Redis has in flight, so that it never runs empty.
const MAX_IN_FLIGHT: u32 = 512;

/// Long, so that a large pipeline meets backpressure instead of errors.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// What all connections share. In memory, a command never waits, so there is nothing to share.
pub(crate) struct Pipelines(Option<Bulkhead>);

impl Pipelines {
    pub(crate) fn new(backend: &Backend) -> Self {
        // The number of connections bounds the queue.
        let bulkhead = Bulkhead::builder(MAX_IN_FLIGHT).queue(u32::MAX, MAX_WAIT);
        Self(matches!(backend, Backend::Redis { .. }).then(|| bulkhead.build()))
    }

    pub(crate) fn open(&self, peer: IpAddr) -> Pipeline {
        Pipeline {
            window: Semaphore::new(WINDOW as usize),
            share: self.0.as_ref().map(|bulkhead| bulkhead.for_key(&peer)),
        }
    }
}

/// The bounds of one connection.
pub(crate) struct Pipeline {
    window: Semaphore,
    share: Option<Bulkhead>,
}

impl Pipeline {
    /// Waits until the window has capacity for a command.
    pub(crate) async fn reserve(&self, command: &[Bytes]) -> SemaphorePermit<'_> {
        let bytes: usize = command.iter().map(|word| word.len() + ARGUMENT_OVERHEAD).sum();
        let bytes = u32::try_from(bytes).unwrap_or(WINDOW);
        self.acquire(bytes.clamp(WINDOW / MAX_COMMANDS, WINDOW)).await
    }

    /// Waits for the replies to all earlier commands, and makes the later ones wait for this one (a barrier).
    pub(crate) async fn reserve_all(&self) -> SemaphorePermit<'_> {
        self.acquire(WINDOW).await
    }

    /// Waits until it is this client's turn to call Redis.
    pub(crate) async fn take_turn(&self) -> Result<Option<BulkheadPermit>, BulkheadError> {
        let Some(share) = &self.share else { return Ok(None) };
        share.acquire_async().await.map(Some)
    }

    async fn acquire(&self, bytes: u32) -> SemaphorePermit<'_> {
        self.window.acquire_many(bytes).await.expect("the window is never closed")
    }
}
