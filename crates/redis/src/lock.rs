//! Work that only one process does at a time.

use std::time::Duration;

use tokio::time::sleep;
use voussoir_core::ConfigError;
use voussoir_core::internal::Random;

use crate::connection::Redis;
use crate::error::RedisError;
use crate::lease::{Lease, validate_ttl};

/// Locks that several processes share, one for each key.
///
/// ```no_run
/// # mod voussoir { pub use voussoir_redis as redis; }
/// # async fn send_invoices(_fence: u64) {}
/// # #[tokio::main]
/// # async fn main() -> Result<(), voussoir_redis::RedisError> {
/// use voussoir::redis::{Redis, SharedLock};
///
/// let locks = SharedLock::new(&Redis::connect("redis://127.0.0.1").await?);
/// // Every machine calls this at midnight, and one of them does the work.
/// if locks.try_run("invoices", |fence| send_invoices(fence)).await?.is_none() {
///     println!("another machine sends the invoices");
/// }
/// # Ok(())
/// # }
/// ```
///
/// # Guarantees
///
/// The lock saves work: as long as Redis keeps its data and all processes run, the work for a key runs
/// once at a time. The lock is renewed while the work runs. If that fails, the work is dropped before
/// another process can begin.
///
/// **Two processes can still work at the same time** for a moment: if Redis loses the lock in a restart
/// or a failover, or if a process is stopped, or blocks the thread of the work, for longer than the
/// [ttl](Self::with_ttl) and then goes on. If that does harm, store the fence with the data that the work
/// changes, and refuse changes with a lower fence. Each holder of a lock has a higher fence than the
/// holders before, unless the clock of Redis is set back after Redis has lost the last fence, which it keeps for
/// 8 days.
#[derive(Clone, Debug)]
pub struct SharedLock {
    redis: Redis,
    ttl: Duration,
}

impl SharedLock {
    /// Creates locks with a [ttl](Self::with_ttl) of 10 seconds. The lock of `key` is the entry
    /// `lock:{:key}` in Redis.
    pub fn new(redis: &Redis) -> Self {
        Self { redis: redis.for_leases(), ttl: Duration::from_secs(10) }
    }

    /// Sets how long a lock stays locked after its holder has crashed. The work may take longer.
    ///
    /// The lock is renewed after each third of this time.
    ///
    /// # Errors
    ///
    /// Returns an error if `ttl` is not 100 ms to 1 day.
    pub fn with_ttl(self, ttl: Duration) -> Result<Self, ConfigError> {
        validate_ttl(ttl).map(|()| Self { ttl, ..self })
    }

    /// Waits until the lock of `key` is free, and runs `work` with its fence.
    ///
    /// Waiting callers ask Redis about 20 times per second, and take the lock in no particular order.
    /// If you drop the future, the lock is released in the background.
    ///
    /// # Errors
    ///
    /// Returns [`RedisError::LockLost`] if the lock was lost before the work ended. Returns the other
    /// errors if Redis did not answer, without calling `work`.
    pub async fn run<F: Future>(
        &self,
        key: &str,
        work: impl FnOnce(u64) -> F,
    ) -> Result<F::Output, RedisError> {
        let (mut random, mut pause) = (Random::from_entropy(), Duration::from_millis(5));
        loop {
            if let Some((lease, fence)) = Lease::acquire(&self.redis, key, self.ttl).await? {
                return lease.hold(work(fence)).await;
            }
            // Random, so that processes do not ask at the same time.
            sleep(random.up_to(pause)).await;
            pause = (pause * 2).min(Duration::from_millis(100));
        }
    }

    /// Runs `work` like [`run`](Self::run), or returns `None` at once if the lock is not free.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`run`](Self::run).
    pub async fn try_run<F: Future>(
        &self,
        key: &str,
        work: impl FnOnce(u64) -> F,
    ) -> Result<Option<F::Output>, RedisError> {
        match Lease::acquire(&self.redis, key, self.ttl).await? {
            Some((lease, fence)) => lease.hold(work(fence)).await.map(Some),
            None => Ok(None),
        }
    }
}
