//! A client that sends commands faster than Redis can handle them is slowed down (backpressure),
//! without slowing down other clients.
//!
//! A connection's commands are sent to Redis concurrently, because many callers can share one
//! connection, and none of them should have to wait for the others' timeouts. However, a connection
//! reads its next command only after the previous one has been admitted under two limits:
//!
//! | Bound | Held until | What it prevents |
//! |---|---|---|
//! | [`WINDOW`] of each connection | the reply is written | a client that never reads fills the memory |
//! | [`MAX_IN_FLIGHT`] of the node, shared fairly by address | Redis has answered | a burst of one client makes the calls of others expire in the queue |
//!
//! At most one command per connection waits for admission, so connections from the same address
//! also take turns.

use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Semaphore, SemaphorePermit};
use voussoir::breaker::{Bulkhead, BulkheadError, BulkheadPermit};

use crate::backend::Backend;

/// The size of a connection's window: the maximum total size, in bytes, of its commands that have
/// no reply yet.
const WINDOW: u32 = 64 << 10;

/// The maximum number of commands in a window.
pub(crate) const MAX_COMMANDS: u32 = 256;

/// The approximate memory that each argument takes in addition to its content, in bytes.
const ARGUMENT_OVERHEAD: usize = 40;

/// The maximum number of commands that wait for Redis, for the whole node. This is twice as many as
/// the connection to Redis sends at a time, so that the connection always has more work queued.
const MAX_IN_FLIGHT: u32 = 512;

/// How long a command may wait for its turn. The wait is long so that a large pipeline is slowed
/// down instead of getting errors.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// The bulkhead through which all connections share Redis. It is `None` with the memory backend,
/// where commands never have to wait.
pub(crate) struct Pipelines(Option<Bulkhead>);

impl Pipelines {
    pub(crate) fn new(backend: &Backend) -> Self {
        // The queue needs no limit of its own, because each connection has at most one command in
        // it, and the number of connections is limited.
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

/// The two limits that a connection's commands must pass: the connection's own `WINDOW` of
/// unanswered bytes, and its IP address's share of the node's bulkhead.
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

    /// Reserves the whole window, which acts as a barrier: this waits until all earlier commands
    /// have their replies, and later commands wait until the permit is dropped.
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
