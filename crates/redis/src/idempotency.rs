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

static CLAIM: Script = Script::new(include_str!("idempotency_claim.lua"));
static KEEP: Script = Script::new(include_str!("idempotency_keep.lua"));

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
        let mut lease = Lease::new(&self.redis, keys[0].clone(), self.lease);
        let arguments = (&lease.token, self.lease.as_millis() as u64, self.keys_per_client);
        let entry: Result<Vec<u8>, _> = self.redis.run(&CLAIM, &keys, arguments).await;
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
        if self.redis.run::<()>(&KEEP, &keys, &record).await.is_err() {
            tokio::spawn(async move {
                retry_for(self.lease, || self.redis.run::<()>(&KEEP, &keys, &record)).await;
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
