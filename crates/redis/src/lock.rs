use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use redis::Value;
use voussoir_core::ConfigError;

use crate::connection::Redis;
use crate::error::RedisError;
use crate::lease::{Lease, Pauses, millis, validate_ttl};
use crate::script::Script;

/// Takes the lock, and returns its fence or 0. Fences are times, so that they increase even if Redis loses
/// its data. The last fence is kept for 8 days, longer than the pause of a daily or weekly job, in case the
/// clock is set back.
const ACQUIRE: &str = "
if not redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) then return 0 end
local time = redis.call('TIME')
local fence = math.max(time[1] * 1000000 + time[2], (redis.call('GET', KEYS[2]) or 0) + 1)
redis.call('SET', KEYS[2], string.format('%.0f', fence), 'PX', 8 * 86400000)
return fence";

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
        let mut pauses = Pauses::new();
        loop {
            if let Some((lease, fence)) = self.acquire(key).await? {
                return hold(lease, work(fence)).await;
            }
            pauses.next().await;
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
        match self.acquire(key).await? {
            Some((lease, fence)) => hold(lease, work(fence)).await.map(Some),
            None => Ok(None),
        }
    }

    async fn acquire(&self, key: &str) -> Result<Option<(Lease, u64)>, RedisError> {
        static SCRIPT: Script = Script::new(ACQUIRE);
        // The braces place both entries on the same node of a cluster, which ignores empty braces.
        let lease = Lease::new(&self.redis, format!("lock:{{:{key}}}"), self.ttl);
        let reply = self.redis.run(&SCRIPT, |command| {
            command.arg(2).arg(&lease.key).arg(format!("{}:fence", lease.key));
            command.arg(&lease.token).arg(millis(self.ttl));
        });
        match reply.await? {
            Value::Int(0) => {
                lease.forget();
                Ok(None)
            }
            Value::Int(fence) => Ok(Some((lease, fence.unsigned_abs()))),
            _ => Err(RedisError::InvalidReply),
        }
    }
}

/// Runs `work` as long as the lease is valid.
async fn hold<F: Future>(lease: Lease, work: F) -> Result<F::Output, RedisError> {
    let result = match select(pin!(lease.until_lost()), pin!(work)).await {
        Either::Left(_) => return Err(RedisError::LockLost),
        Either::Right((result, _)) => result,
    };
    match lease.release().await {
        Ok(false) => Err(RedisError::LockLost),
        // If Redis does not answer, the lock expires. The work was done in time.
        _ => Ok(result),
    }
}
