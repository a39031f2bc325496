//! Responses that several processes share. The entry of a key is a lease while its request runs, and then `=` and the
//! record. A sorted set for each client holds the times at which its records expire.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use voussoir_core::{Claim, ConfigError, IdempotencyStore};

use crate::connection::{Redis, Script};
use crate::error::RedisError;
use crate::lease::{Lease, retry_for, validate_ttl};

/// Returns the entry, which is the caller's token if the key was free. Returns nothing if the client has no room.
const CLAIM: &str = "
local entry = redis.call('GET', KEYS[1])
if entry or redis.call('ZCOUNT', KEYS[2], redis.call('TIME')[1], '+inf') >= tonumber(ARGV[3]) then return entry end
redis.call('SET', KEYS[1], ARGV[1], 'PX', ARGV[2])
return ARGV[1]";

/// Stores the first record of a key, even after its lease. The removal comes first, because a full Redis
/// lets a script continue once it has written.
const KEEP: &str = "
if redis.call('GETRANGE', KEYS[1], 0, 0) == '=' then return end
local now, day = redis.call('TIME')[1], 86400
redis.call('ZREMRANGEBYSCORE', KEYS[2], 0, now)
redis.call('SET', KEYS[1], '=' .. ARGV[1], 'EX', day)
redis.call('ZADD', KEYS[2], now + day, KEYS[1])
redis.call('EXPIRE', KEYS[2], day)";

/// The responses of an `IdempotencyLayer`, which several processes share for 24 hours.
///
/// ```no_run
/// # mod voussoir { pub mod redis { pub use voussoir_redis::*; } pub use voussoir_tower as tower; }
/// # #[tokio::main]
/// # async fn main() -> Result<(), voussoir_redis::RedisError> {
/// use voussoir::redis::{Redis, SharedIdempotencyTable};
/// use voussoir::tower::IdempotencyLayer;
///
/// /// The account that an earlier layer has authenticated.
/// struct Account(String);
///
/// let redis = Redis::connect("redis://127.0.0.1").await?;
/// let responses = SharedIdempotencyTable::new(&redis, "payments", 10_000);
/// let once = IdempotencyLayer::by_key(responses, |request| {
///     Some(request.extensions.get::<Account>()?.0.as_str().into())
/// });
/// # Ok(())
/// # }
/// ```
///
/// Limit the whole table with `maxmemory`, and set `maxmemory-policy` to `noeviction`. Redis gets hashes of clients
/// and keys, but the responses as they are.
///
/// # Failures
///
/// | Event | Effect |
/// |---|---|
/// | A process dies | Repeats of its running requests wait until the [lease](Self::with_lease) ends. Then one of them runs. |
/// | A process is stopped or cut off for longer than the lease | A repeat can run at the same time as its request. The first response is kept. |
/// | Redis does not answer | Requests with a key get status 503. Running requests are answered, and their process tries to store the responses for the time of a lease. |
/// | Redis is full | New keys get status 503. Running requests still store their responses. |
/// | Redis loses or evicts data | Repeats run again. |
#[derive(Clone, Debug)]
pub struct SharedIdempotencyTable {
    redis: Redis,
    name: Arc<str>,
    keys_per_client: u32,
    lease: Duration,
}

impl SharedIdempotencyTable {
    /// Creates a table. Tables with the same `name` share their responses. While a client has `keys_per_client`
    /// stored responses, its new keys get status 503.
    pub fn new(redis: &Redis, name: &str, keys_per_client: u32) -> Self {
        let lease = Duration::from_secs(10);
        Self { redis: redis.for_leases(), name: name.into(), keys_per_client, lease }
    }

    /// Sets how long a key stays blocked after its process has died, 10 seconds by default. A request may take
    /// longer, because its process renews the lease.
    ///
    /// # Errors
    ///
    /// Returns an error if `ttl` is not 100 ms to 1 day.
    pub fn with_lease(self, ttl: Duration) -> Result<Self, ConfigError> {
        validate_ttl(ttl).map(|()| Self { lease: ttl, ..self })
    }

    async fn claim_entry(self, keys: [String; 2]) -> Claim {
        static SCRIPT: Script = Script::new(CLAIM);
        let mut lease = Lease::new(&self.redis, keys[0].clone(), self.lease);
        let arguments = (&lease.token, self.lease.as_millis() as u64, self.keys_per_client);
        let entry: Result<Vec<u8>, _> = self.redis.run(&SCRIPT, &keys, arguments).await;
        if entry.as_ref().is_ok_and(|entry| entry == lease.token.as_bytes()) {
            // The lease is renewed until `held` is dropped.
            let (held, dropped) = oneshot::channel();
            tokio::spawn(lease.hold(dropped));
            return Claim::Granted(Box::new(|record| Box::pin(self.keep(keys, record, held))));
        }
        lease.is_released = matches!(entry, Ok(_) | Err(RedisError::Open(_)));
        match entry.as_deref() {
            Ok([b'=', record @ ..]) => Claim::Stored(record.to_vec()),
            Ok([_, ..]) => Claim::Running,
            _ => Claim::Unavailable,
        }
    }

    /// Stores a record. The client waits only for the first attempt.
    async fn keep(self, keys: [String; 2], record: Vec<u8>, held: oneshot::Sender<()>) {
        static SCRIPT: Script = Script::new(KEEP);
        if self.redis.run::<()>(&SCRIPT, &keys, &record).await.is_err() {
            tokio::spawn(async move {
                retry_for(self.lease, || self.redis.run::<()>(&SCRIPT, &keys, &record)).await;
                drop(held);
            });
        }
    }
}

impl IdempotencyStore for SharedIdempotencyTable {
    fn claim(&self, client: &str, key: &str, _: usize) -> BoxFuture<'_, Claim> {
        // The braces place all entries of a client on the same node of a cluster.
        let client = format!("idempotency:{{{client}}}:{}", self.name);
        Box::pin(self.clone().claim_entry([format!("{client}:{key}"), client]))
    }
}
