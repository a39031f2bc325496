//! Entries in Redis that belong to one process for a limited time, for locks.

use std::time::Duration;

use redis::Value;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use voussoir_core::ConfigError;
use voussoir_core::internal::Random;

use crate::connection::Redis;
use crate::error::RedisError;
use crate::script::Script;

/// The pause after an attempt to remove an entry that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Replaces or removes an entry, unless its content has changed.
const REPLACE: &str = "
if redis.call('GET', KEYS[1]) ~= ARGV[1] then return 0 end
if ARGV[2] then redis.call('SET', KEYS[1], ARGV[2], 'PX', ARGV[3]) else redis.call('DEL', KEYS[1]) end
return 1";

/// The right to an entry that has the content `token`. Dropping the lease removes the entry in the
/// background.
pub(crate) struct Lease {
    redis: Redis,
    pub(crate) key: String,
    /// No other lease has the same.
    pub(crate) token: String,
    ttl: Duration,
    /// The entry does not expire before this time.
    until: Instant,
    is_released: bool,
}

impl Lease {
    /// Creates a lease whose entry the caller creates next. If the caller never learns whether that
    /// succeeded, dropping the lease removes the entry.
    pub(crate) fn new(redis: &Redis, key: String, ttl: Duration) -> Self {
        let token = format!("held by {:016x}", Random::from_entropy().next_u64());
        let until = Instant::now() + ttl;
        Self { redis: redis.clone(), key, token, ttl, until, is_released: false }
    }

    /// Ends the lease without removing the entry, which belongs to another process.
    pub(crate) fn forget(mut self) {
        self.is_released = true;
    }

    /// Removes the entry. Returns whether the lease was still valid.
    pub(crate) async fn release(mut self) -> Result<bool, RedisError> {
        let was_valid = replace(&self.redis, &self.key, self.token.as_bytes(), None).await;
        self.is_released = was_valid.is_ok();
        was_valid
    }

    /// Keeps the lease valid. Returns when that fails, before another process can have the entry.
    pub(crate) async fn until_lost(&self) {
        let (token, mut until) = (self.token.as_bytes(), self.until);
        loop {
            sleep_until(until.min(Instant::now() + self.ttl / 3)).await;
            let asked = Instant::now();
            let renewal = replace(&self.redis, &self.key, token, Some((token, self.ttl)));
            match timeout_at(until, renewal).await {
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
            let expiry = Instant::now() + self.ttl;
            runtime.spawn(async move {
                while replace(&redis, &key, token.as_bytes(), None).await.is_err()
                    && Instant::now() < expiry
                {
                    sleep(RETRY_INTERVAL).await;
                }
            });
        }
    }
}

/// Replaces or removes the entry of `key` if its content is `old`. Returns whether it was.
async fn replace(
    redis: &Redis,
    key: &str,
    old: &[u8],
    new: Option<(&[u8], Duration)>,
) -> Result<bool, RedisError> {
    static SCRIPT: Script = Script::new(REPLACE);
    let reply = redis.run(&SCRIPT, |command| {
        command.arg(1).arg(key).arg(old);
        if let Some((new, ttl)) = new {
            command.arg(new).arg(millis(ttl));
        }
    });
    match reply.await? {
        Value::Int(count) => Ok(count == 1),
        _ => Err(RedisError::InvalidReply),
    }
}

pub(crate) fn validate_ttl(ttl: Duration) -> Result<(), ConfigError> {
    if !(Duration::from_millis(100)..=Duration::from_secs(24 * 3600)).contains(&ttl) {
        return Err(ConfigError::new("ttl", format!("{ttl:?}"), "100ms to 1 day"));
    }
    Ok(())
}

/// Returns a time to live as Redis accepts it.
pub(crate) fn millis(ttl: Duration) -> u64 {
    ttl.as_millis().clamp(1, 1 << 50) as u64
}

/// Pauses between questions to Redis. They get longer, up to 100 ms, and are random, so that processes
/// do not ask at the same time.
pub(crate) struct Pauses {
    random: Random,
    longest: Duration,
}

impl Pauses {
    pub(crate) fn new() -> Self {
        Self { random: Random::from_entropy(), longest: Duration::from_millis(5) }
    }

    pub(crate) async fn next(&mut self) {
        sleep(self.random.up_to(self.longest)).await;
        self.longest = (self.longest * 2).min(Duration::from_millis(100));
    }
}
