use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::{Instant, sleep};
use voussoir_idgen::{NextError, Snowflake, SnowflakeBuilder, SnowflakeId, WorkerLease};

use crate::connection::Redis;
use crate::error::WorkerError;
use crate::lease::validate_ttl;
use crate::workers::Workers;

/// A [`Snowflake`] generator whose worker number is leased from Redis, so that no two processes use the
/// same one.
///
/// ```no_run
/// # mod voussoir { pub use voussoir_idgen as idgen; pub use voussoir_redis as redis; }
/// use std::time::Duration;
/// use voussoir::idgen::SnowflakeBuilder;
/// use voussoir::redis::{LeasedSnowflake, Redis};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let redis = Redis::connect("redis://127.0.0.1").await?;
/// let ttl = Duration::from_secs(30);
/// let ids = LeasedSnowflake::start(&redis, "workers", SnowflakeBuilder::default(), ttl).await?;
/// let id = ids.next().await?;
/// # Ok(())
/// # }
/// ```
///
/// A task renews the lease until the last clone is dropped. The worker is free one ttl later, so choose a layout
/// with spare workers for the processes that start meanwhile.
///
/// Redis is not asked for single ids. The Redis user needs the permission to call `INFO`, which tells whether the
/// server was replaced.
///
/// # Failures
///
/// Ids are unique in each of these cases:
///
/// | Event | Effect |
/// |---|---|
/// | Redis is down | The generator continues for at least 5/6 of the ttl. Then it returns errors until Redis is back. |
/// | The process stops for longer than the ttl | The generator returns errors until it has leased another worker, which takes up to 1/6 of the ttl. |
/// | Redis restarts, fails over, or loses its data | Running generators continue. New ones start after one ttl. |
/// | The clock of the process is wrong | The generator returns errors if its clock is ahead by more than the ttl. |
///
/// If Redis loses its data *and* its clock is set back by more than the ttl, ids may repeat.
///
/// **With replicas, set `min-replicas-to-write 1`**, and a `min-replicas-max-lag` below the time until a failover.
/// Otherwise, a primary that the network has cut off still renews leases while the new primary gives the same
/// workers to other processes, and ids repeat. With several replicas, require a majority of all servers.
#[derive(Clone, Debug)]
pub struct LeasedSnowflake {
    generator: Arc<ArcSwap<Snowflake>>,
}

/// The state of the task that keeps a generator supplied with a lease.
struct Renewal {
    workers: Workers,
    config: SnowflakeBuilder,
    lease: WorkerLease,
    /// When Redis was asked for the lease or its last renewal.
    since: Instant,
}

/// How often a lease is renewed per ttl. Many attempts may fail before the lease ends.
const RENEWALS: u32 = 6;

/// If all of these are leased, the search for a free one takes 10 to 22 ms on a busy machine with 2 cores.
/// Redis answers no checks of limits meanwhile, and their timeout is 50 ms by default.
const MAX_WORKERS: u64 = 4_096;

impl LeasedSnowflake {
    /// Leases a free worker and starts a task that renews the lease.
    ///
    /// The leases are the entry `workers:{key}` in Redis. Generators with the same key must have the same
    /// `ttl`, which is the longest time that ids are made without Redis. The `worker` of `config` is not used.
    /// Of a layout with more than 4,096 workers, only the first 4,096 are leased.
    ///
    /// **The first call on an empty Redis takes one `ttl`**, and so does a call after a failover: Redis may
    /// have lost leases that are still in use. For development, choose a short `ttl`.
    ///
    /// # Errors
    ///
    /// Returns an error if all workers are leased, if Redis does not answer, or if `ttl` is not 100 ms to
    /// 1 day.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    pub async fn start(
        redis: &Redis,
        key: &str,
        config: SnowflakeBuilder,
        ttl: Duration,
    ) -> Result<Self, WorkerError> {
        validate_ttl(ttl)?;
        let layout = config.clone().worker(0).build()?.layout();
        let count = layout.max_worker().saturating_add(1).min(MAX_WORKERS);
        let workers =
            Workers { redis: redis.for_leases(), key: format!("workers:{key}"), ttl, count };
        let (lease, since) = loop {
            let since = Instant::now();
            match workers.lease().await? {
                Ok(lease) => break (lease, since),
                Err(wait) => sleep(wait).await,
            }
        };
        let generator = Arc::new(ArcSwap::from_pointee(config.clone().lease(&lease).build()?));
        tokio::spawn(Renewal { workers, config, lease, since }.run(Arc::downgrade(&generator)));
        Ok(Self { generator })
    }

    /// Returns the next id. Waits for the clock if the settings allow it, but never for Redis.
    ///
    /// # Errors
    ///
    /// See [`NextError`]. While there is no valid lease, it is [`NextError::LeaseExpired`].
    pub async fn next(&self) -> Result<SnowflakeId, NextError> {
        self.generator().next_async().await.map_err(|error| match error {
            // The lease has ended, and another generator is taking the place of this one.
            NextError::Closed { high_water, .. } => NextError::LeaseExpired { until: high_water },
            error => error,
        })
    }

    /// Returns the generator, for example to make ids outside async code.
    ///
    /// Do not keep it: if the lease ends, another generator takes its place.
    pub fn generator(&self) -> Snowflake {
        Snowflake::clone(&self.generator.load())
    }
}

impl Renewal {
    /// Renews the lease until the generator is dropped.
    async fn run(mut self, generator: Weak<ArcSwap<Snowflake>>) {
        loop {
            sleep(self.workers.ttl / RENEWALS).await;
            let Some(generator) = generator.upgrade() else { break };
            // After an error, the next attempt follows soon.
            let _ = self.renew(&generator).await;
        }
    }

    /// Renews the lease, or leases another worker if it has ended.
    async fn renew(&mut self, generator: &ArcSwap<Snowflake>) -> Result<(), WorkerError> {
        let now = Instant::now();
        // After its end, a lease may belong to another process, even if Redis has lost that fact.
        if now.duration_since(self.since) < self.workers.ttl
            && let Some(lease) = self.workers.renew(&self.lease).await?
        {
            generator.load().extend_lease(&lease)?;
            (self.lease, self.since) = (lease, now);
        } else if let Ok(lease) = self.workers.lease().await? {
            let high_water = generator.load().close();
            let builder = self.config.clone().lease(&lease).resume_from(high_water);
            generator.store(Arc::new(builder.build()?));
            (self.lease, self.since) = (lease, now);
        }
        Ok(())
    }
}
