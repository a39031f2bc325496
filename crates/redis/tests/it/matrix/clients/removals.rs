//! A test client that consists of two nodes, each with its own cache. Each call removes a different
//! key on one node, and waits until that key is gone on the other node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};
use voussoir_cache::Cache;
use voussoir_redis::{CacheInvalidator, Redis};

use super::{Client, Outcome, require};

pub(super) const DEADLINE: Duration = Duration::from_millis(250);

const PATIENCE: Duration = Duration::from_secs(30);

/// A key that no call removes. If it is still cached at the end, the other keys were removed one by
/// one, and not by clearing the whole cache.
const BYSTANDER: u32 = u32::MAX;

struct Removals {
    writer: CacheInvalidator<u32, ()>,
    reader: CacheInvalidator<u32, ()>,
}

pub(super) fn start(redis: Redis, name: String) -> BoxFuture<'static, Arc<dyn Client>> {
    Box::pin(async move {
        let node = || CacheInvalidator::start(&redis, &name, &Cache::new(100_000));
        let writer = node();
        let reader = node();

        reader.flush(PATIENCE).await.unwrap();
        reader.cache().insert(BYSTANDER, ());
        Arc::new(Removals { writer, reader }) as _
    })
}

impl Client for Removals {
    fn call(&self, number: u32) -> Outcome<'_> {
        Box::pin(async move {
            self.reader.cache().insert(number, ());
            self.writer.remove(&number);

            let gone = async {
                while self.reader.cache().contains_key(&number) {
                    sleep(Duration::from_millis(20)).await;
                }
            };
            timeout(DEADLINE, gone).await.map_err(|_| "the value is still there".into())
        })
    }

    fn audit(&self, _: Redis) -> Outcome<'_> {
        Box::pin(async move {
            for node in [&self.writer, &self.reader] {
                node.flush(PATIENCE).await.map_err(|error| error.to_string())?;
            }

            let keys: Vec<_> = self.reader.cache().iter().map(|(key, ())| key).collect();
            require(keys == [BYSTANDER], || format!("the cache has the keys {keys:?}"))
        })
    }
}
