//! Cache invalidation for a system that runs with or without Redis. The work is done by the
//! library's `CacheInvalidator`.

#[cfg(feature = "redis")]
mod metrics;

use std::hash::Hash;
use std::time::Duration;

use prometheus_client::registry::Registry;
use serde::Serialize;
use serde::de::DeserializeOwned;
use voussoir::cache::Cache;
#[cfg(feature = "redis")]
use voussoir::redis::CacheInvalidator;

use crate::{Db, Error, OptionalRedis};

/// How long a stopping node keeps trying to send its last invalidations to Redis.
#[cfg(feature = "redis")]
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// A handle that removes keys from a cache on all nodes, or only on this node if there is no Redis.
#[derive(Clone, Debug)]
pub struct Invalidator<K, V> {
    cache: Cache<K, V>,
    #[cfg(feature = "redis")]
    name: &'static str,
    #[cfg(feature = "redis")]
    shared: Option<CacheInvalidator<K, V>>,
}

#[cfg_attr(not(feature = "redis"), expect(unused_variables, clippy::unused_async))]
impl<K, V> Invalidator<K, V>
where
    K: Hash + Eq + Serialize + DeserializeOwned + Send + Sync + 'static,
    V: Send + Sync + 'static,
{
    /// Links `cache` to the caches with the same `name` on all other nodes that use the same
    /// database, so that a removal reaches them all.
    ///
    /// With a `max_staleness`, a node clears its cache whenever it has not reached Redis for that
    /// long.
    ///
    /// # Errors
    ///
    /// Returns an error if `max_staleness` is not between 200 ms and a day.
    pub fn start(
        redis: &OptionalRedis,
        db: &Db,
        name: &'static str,
        cache: &Cache<K, V>,
        max_staleness: Option<Duration>,
    ) -> Result<Self, Error> {
        #[cfg(feature = "redis")]
        let shared = redis.get().map(|redis| {
            let options = CacheInvalidator::builder(format!("{}:{name}", db.identity().id));
            match max_staleness {
                Some(time) => options.max_staleness(time).start(redis, cache),
                None => options.start(redis, cache),
            }
        });

        Ok(Self {
            cache: cache.clone(),
            #[cfg(feature = "redis")]
            name,
            #[cfg(feature = "redis")]
            shared: shared.transpose()?,
        })
    }

    /// Removes a key on this node immediately, and on the others in the background. Call it after
    /// the commit.
    pub fn remove(&self, key: &K) {
        #[cfg(feature = "redis")]
        if let Some(shared) = &self.shared {
            shared.remove(key);
            return;
        }
        self.cache.remove(key);
    }

    /// Waits for up to 2 s until the pending removals have reached Redis. Call it when the node
    /// stops.
    pub async fn flush(&self) {
        #[cfg(feature = "redis")]
        if let Some(shared) = self.shared.as_ref().filter(|shared| shared.stats().pending > 0)
            && let Err(error) = shared.flush(FLUSH_TIMEOUT).await
        {
            tracing::warn!(
                cache = self.name,
                %error,
                "other nodes keep stale values until they expire"
            );
        }
    }

    /// Registers the `CacheInvalidator`'s statistics, if Redis is in use. The metric names start
    /// with `cache_NAME_invalidation`.
    pub fn register_metrics(&self, registry: &mut Registry) {
        #[cfg(feature = "redis")]
        if let Some(shared) = self.shared.clone() {
            let prefix = format!("cache_{}_invalidation", self.name);
            registry
                .sub_registry_with_prefix(prefix)
                .register_collector(Box::new(metrics::Stats(shared)));
        }
    }
}
