//! The links in memory, which also answer while the database is slow or down.

use std::sync::Arc;
use std::time::Duration;

use common::Error;
use tokio::time::{sleep, timeout};
use voussoir::cache::Cache;

use crate::link::Link;

/// The memory for links, in bytes.
const CACHED: u64 = 256 << 20;

/// The time for which a link stays in memory. Without Redis, a node learns of changes that another node
/// made after at most this time.
const CACHED_FOR: Duration = Duration::from_secs(60);

/// The time for which a link in memory is used after that, if the database does not answer.
const STALE_FOR: Duration = Duration::from_secs(24 * 3600);

/// The time for which a request waits for the database before it uses such an old link.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// The time after which a load is given up.
const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which an unknown code stays in memory, because another node may create it.
const UNKNOWN_FOR: Duration = Duration::from_secs(1);

/// A link, or `None` for an unknown code.
pub(crate) type Found = Option<Arc<Link>>;

pub(crate) struct Memory(pub(crate) Cache<String, Found>);

impl Memory {
    pub(crate) fn new() -> Result<Self, Error> {
        // The debug text grows with all texts of a link, and its field names stand for the fixed part.
        let cache = Cache::builder(CACHED)
            .weigher(|name: &String, link: &Found| 200 + format!("{name}{link:?}").len() as u64)
            .ttl(CACHED_FOR)
            .jitter(0.1)
            .keep_stale(STALE_FOR)
            .ttl_by(|_, link| link.is_none().then_some(UNKNOWN_FOR));
        Ok(Self(cache.build()?))
    }

    /// Returns a link. However many requests need a link that is not in memory, one of them loads it.
    pub(crate) async fn find<F>(&self, name: &str, load: impl FnOnce() -> F) -> Result<Found, Error>
    where
        F: Future<Output = sqlx::Result<Found>> + Send + 'static,
    {
        if let Some(found) = self.0.get(name) {
            return Ok(found);
        }
        // The load outlives the request. Otherwise, a slow database could never replace an old link.
        let (cache, key, load) = (self.0.clone(), name.to_owned(), load());
        let load = async move { cache.get_or_load_async(&key, |_| load).await };
        let load = async { Ok(tokio::spawn(timeout(LOAD_TIMEOUT, load)).await???) };
        // A deleted link is `Ok(None)`, so each error is an outage. A code that was unknown may exist by now.
        let stale = || self.0.get_stale(name).filter(Option::is_some);
        tokio::select! {
            biased;
            found = load => found.or_else(|error: Error| stale().ok_or(error)),
            Some(found) = async { sleep(STALE_AFTER).await; stale() } => Ok(found),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_old_link_answers_until_a_slow_database_replaces_it() {
        let memory = Memory::new().unwrap();
        let find = async |url: &str| {
            let link = Link { url: url.to_owned(), ..Link::default() };
            let slow = || async {
                sleep(3 * STALE_AFTER).await;
                Ok(Some(Arc::new(link)))
            };
            memory.find("sale", slow).await.unwrap().unwrap().url.clone()
        };
        assert_eq!(find("old").await, "old");
        sleep(2 * CACHED_FOR).await;
        let start = tokio::time::Instant::now();
        assert_eq!((find("new").await, start.elapsed()), ("old".to_owned(), STALE_AFTER));
        sleep(3 * STALE_AFTER).await;
        assert_eq!(find("not loaded").await, "new");
    }
}
