//! A cache whose loads share a bounded pool of connections with queries that are not cached.
//!
//! A query that begins during a failover never gets an answer. Only its cancellation frees its connection.

use std::future::pending;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{AcquireError, Semaphore};
use tokio::time::{Instant, sleep, timeout};
use voussoir::cache::Cache;
use voussoir_core::internal::Random;

use super::workload::one_of;
use crate::service::{MS, SECOND};

#[derive(Clone, Copy, Debug)]
pub(super) struct Scene {
    seed: u64,
    connections: usize,
    keys: u32,
    reads_per_second: u32,
    /// The share of the reads that accept a stale value. The others can wait for the same loads.
    stale_share: f64,
    ttl: Duration,
    refreshes: bool,
    request_timeout: Duration,
    pub(super) background_timeout: Duration,
    failover: Duration,
}

struct Pool {
    connections: Semaphore,
    failover: Range<Instant>,
}

impl Pool {
    async fn query(self: Arc<Self>) -> Result<(), AcquireError> {
        let _connection = self.connections.acquire().await?;
        if self.failover.contains(&Instant::now()) {
            pending::<()>().await;
        }

        sleep(5 * MS).await;
        Ok(())
    }
}

impl Scene {
    pub(super) fn draw(seed: u64) -> Self {
        let random = &mut Random::seeded(Random::seeded(seed).next_u64());
        Self {
            seed,
            connections: one_of(random, &[1, 4, 10, 50]),
            keys: one_of(random, &[1, 20, 200, 1000]),
            reads_per_second: one_of(random, &[1, 10, 100]),
            stale_share: one_of(random, &[0.0, 0.5, 1.0, 1.0]),
            ttl: SECOND * one_of(random, &[1, 10, 60, 120]),
            refreshes: one_of(random, &[false, true]),
            request_timeout: MS * one_of(random, &[500, 2000, 5000]),
            background_timeout: SECOND * one_of(random, &[1, 5, 10, 30]),
            failover: SECOND * one_of(random, &[2, 20, 90]),
        }
    }

    /// Returns the time from the end of the failover to the last failure of an uncached query, for up to a minute.
    #[tokio::main(flavor = "current_thread", start_paused = true)]
    pub(super) async fn time_to_recover(self) -> Duration {
        Random::seed_thread(self.seed);
        let start = Instant::now() + 60 * SECOND;
        let end = start + self.failover;
        let pool =
            Arc::new(Pool { connections: Semaphore::new(self.connections), failover: start..end });
        tokio::spawn(self.read(Arc::clone(&pool)));

        let mut recovery = Duration::ZERO;
        while end.elapsed() < 60 * SECOND {
            if timeout(self.request_timeout, Arc::clone(&pool).query()).await.is_err() {
                recovery = end.elapsed();
            }
            sleep(100 * MS).await;
        }
        recovery
    }

    async fn read(self, pool: Arc<Pool>) {
        let cache = Cache::<u32, ()>::builder(10_000)
            .ttl(self.ttl)
            .refresh_ahead(if self.refreshes { self.ttl * 3 / 4 } else { Duration::ZERO })
            .keep_stale(3600 * SECOND)
            .background_timeout(self.background_timeout)
            .build()
            .unwrap();
        let mut random = Random::seeded(self.seed);

        loop {
            let key = random.below(self.keys);
            let accepts_stale = random.fraction() < self.stale_share;
            let cache = cache.clone();
            let query = Arc::clone(&pool).query();

            tokio::spawn(timeout(self.request_timeout, async move {
                if accepts_stale {
                    _ = cache.get_or_stale_async(&key, 200 * MS, |_| query).await;
                } else {
                    _ = cache.get_or_load_async(&key, |_| query).await;
                }
            }));
            sleep(SECOND / self.reads_per_second).await;
        }
    }
}
