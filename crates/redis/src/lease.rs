//! The entry of a lock or an idempotency key in Redis, which belongs to one process for a limited time.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use voussoir_core::ConfigError;
use voussoir_core::internal::Random;

use crate::connection::{Redis, Script};
use crate::error::RedisError;

/// The longest pause before a failed call is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

static ACQUIRE: Script = Script::new(include_str!("lock.lua"));

/// The right to an entry that has the content `token`. Dropping the lease removes the entry in the
/// background.
pub(crate) struct Lease {
    redis: Redis,
    key: String,
    /// No other lease has the same.
    pub(crate) token: String,
    ttl: Duration,
    /// The entry does not expire before this time.
    until: Instant,
    /// Whether the entry is known not to hold the token.
    pub(crate) is_released: bool,
}

impl Lease {
    /// Creates a lease before its entry is written, so that the entry is also removed if the reply never arrives.
    pub(crate) fn new(redis: &Redis, key: String, ttl: Duration) -> Self {
        let token = format!("held by {:016x}", Random::from_entropy().next_u64());
        let until = Instant::now() + ttl;
        Self { redis: redis.clone(), key, token, ttl, until, is_released: false }
    }

    /// Returns the lease and its fence, or `None` if the lock is not free.
    pub(crate) async fn acquire(
        redis: &Redis,
        key: &str,
        ttl: Duration,
    ) -> Result<Option<(Self, u64)>, RedisError> {
        // The braces place both entries on the same node of a cluster, which ignores empty braces.
        let key = format!("lock:{{:{key}}}");
        let keys = [key.clone(), format!("{key}:fence")];
        let mut lease = Self::new(redis, key, ttl);
        let fence = redis.run(&ACQUIRE, &keys, (&lease.token, ttl.as_millis() as u64)).await;
        lease.is_released = matches!(fence, Ok(0) | Err(RedisError::Open(_)));
        fence.map(|fence| (fence > 0).then_some((lease, fence)))
    }

    /// Runs `work` as long as the lease is valid, and then removes the entry.
    pub(crate) async fn hold<F: Future>(mut self, work: F) -> Result<F::Output, RedisError> {
        let result = match select(pin!(self.until_lost()), pin!(work)).await {
            Either::Left(_) => return Err(RedisError::LockLost),
            Either::Right((result, _)) => result,
        };
        let was_valid = expire(&self.redis, &self.key, &self.token, Duration::ZERO).await;
        self.is_released = was_valid.is_ok();
        match was_valid {
            Ok(false) => Err(RedisError::LockLost),
            // If Redis does not answer, the lock expires. The work was done in time.
            _ => Ok(result),
        }
    }

    /// Keeps the lease valid. Returns when that fails, before another process can have the entry.
    async fn until_lost(&self) {
        let mut until = self.until;
        loop {
            sleep_until(until.min(Instant::now() + self.ttl / 3)).await;
            let asked = Instant::now();
            match timeout_at(until, expire(&self.redis, &self.key, &self.token, self.ttl)).await {
                Ok(Ok(true)) => until = asked + self.ttl,
                // There is time for another attempt.
                Ok(Err(_)) if asked < until => {}
                _ => return,
            }
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // Without a runtime, the entry stays until it expires.
        if let Some(runtime) = Handle::try_current().ok().filter(|_| !self.is_released) {
            let (redis, key, token) = (self.redis.clone(), self.key.clone(), self.token.clone());
            let ttl = self.ttl;
            runtime.spawn(async move {
                retry_for(ttl, || expire(&redis, &key, &token, Duration::ZERO)).await;
            });
        }
    }
}

/// Repeats a call until it succeeds, or until a lease with this `ttl` has ended anyway.
pub(crate) async fn retry_for<T, E, F: Future<Output = Result<T, E>>>(
    ttl: Duration,
    call: impl Fn() -> F,
) {
    let end = Instant::now() + ttl;
    while call().await.is_err() && Instant::now() < end {
        sleep(RETRY_INTERVAL.min(ttl / 10)).await;
    }
}

/// Sets the `ttl` of an entry if its content is `token`, and returns whether it is. A `ttl` of 0 removes the entry.
async fn expire(redis: &Redis, key: &str, token: &str, ttl: Duration) -> Result<bool, RedisError> {
    static SCRIPT: Script = Script::new(
        "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2]) or 0",
    );
    redis.run(&SCRIPT, &[key], (token, ttl.as_millis() as u64)).await
}

pub(crate) fn validate_ttl(ttl: Duration) -> Result<(), ConfigError> {
    if !(Duration::from_millis(100)..=Duration::from_secs(24 * 3600)).contains(&ttl) {
        return Err(ConfigError::new("ttl", format!("{ttl:?}"), "100ms to 1 day"));
    }
    Ok(())
}
