//! Runs the translation of large messages on other threads, and only a few at a time.
//!
//! Translating a large message takes milliseconds, which would delay all other connections on a
//! worker thread. It can also take many times the message's size in memory, which is why only a few
//! run at once.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::task::spawn_blocking;
use voussoir::breaker::Bulkhead;

use crate::protocol::client::ClientKey;
use crate::protocol::problem::Problem;

/// Messages up to this many bytes are translated on the current thread, because switching threads
/// is not worth its cost.
const SMALL: usize = 8 << 10;

/// Limits concurrent translations of large messages, to one per client and about one per core.
///
/// The queue is practically unlimited. The number of requests was already limited when they were
/// admitted, and rejecting a response here would waste the work that the server has done.
static THREADS: LazyLock<Bulkhead> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    let bulkhead = Bulkhead::builder(cores.max(2)).max_per_key(1);
    bulkhead.queue(u32::MAX, Duration::from_hours(1)).build()
});

/// Runs `translate` for a message of `size` bytes: directly if the message is small, and otherwise
/// on a blocking thread.
pub(super) async fn offload<T: Send + 'static>(
    client: &ClientKey,
    size: usize,
    translate: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Problem> {
    if size <= SMALL {
        return Ok(translate());
    }

    let permit = THREADS.for_key(client).acquire_async().await.map_err(|_| Problem::Overloaded)?;
    // Move the permit into the thread, because the thread keeps running even if the client
    // disconnects and this future is dropped.
    let thread = spawn_blocking(move || {
        let _permit = permit;
        translate()
    });
    thread.await.map_err(|_| Problem::Overloaded)
}
