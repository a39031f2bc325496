//! The links: their codes, the cache in front of the database, and the news for other nodes.

use std::sync::Arc;
use std::time::Duration;

use service::Error;
use service::channel::{Channel, Message};
use service::jobs::{Jobs, now};
use service::store::StoreError;
use tokio::time::sleep;
use voussoir::cache::{Cache, LoadError};
use voussoir::idgen::{RangeAllocator, ShortCode};

use crate::tables::{CHANGES, Row, Tables};

/// The memory for links, in bytes: enough for about a million.
const CACHED: u64 = 256 << 20;

/// The time for which a link stays in memory. Without Redis, a node learns of changes that another node
/// made after at most this time.
const CACHED_FOR: Duration = Duration::from_secs(60);

/// The time for which a link in memory is used after that, if the database does not answer.
const STALE_FOR: Duration = Duration::from_secs(24 * 3600);

/// The time for which a request waits for the database before it uses such an old link.
const STALE_AFTER: Duration = Duration::from_secs(1);

/// The time for which an unknown code stays in memory, because another node may create it.
const UNKNOWN_FOR: Duration = Duration::from_secs(1);

/// The links of all nodes.
pub(crate) struct Links {
    pub(crate) tables: Tables,
    cache: Cache<String, Option<Arc<Row>>>,
    numbers: RangeAllocator<StoreError>,
    codes: ShortCode,
    jobs: Jobs,
    channel: Channel,
}

impl Links {
    pub(crate) async fn new(tables: Tables, jobs: Jobs, channel: Channel) -> Result<Self, Error> {
        let random = u128::from(getrandom::u64()?) << 64 | u128::from(getrandom::u64()?);
        let key = tables.secret("codes", random.to_string()).await?;
        let source = tables.clone();
        let numbers = RangeAllocator::builder(move |n| {
            let source = source.clone();
            async move { source.reserve("urls", n).await }
        });
        let size = |link: &Option<Arc<Row>>| link.as_ref().map_or(0, |link| link.url.len());
        let cache = Cache::builder(CACHED)
            .weigher(move |code: &String, link| 200 + (code.len() + size(link)) as u64)
            .ttl(CACHED_FOR)
            .jitter(0.1)
            .keep_stale(STALE_FOR)
            .ttl_by(|_, link| link.is_none().then_some(UNKNOWN_FOR));
        Ok(Self {
            tables,
            cache: cache.build()?,
            numbers: numbers.build()?,
            codes: ShortCode::new(7, key.parse()?)?,
            jobs,
            channel,
        })
    }

    /// Returns the link of a code. However many requests need a link that is not in memory, one of them
    /// asks the database.
    pub(crate) async fn find(&self, code: &str) -> Result<Option<Arc<Row>>, LoadError<StoreError>> {
        let load = |code: String| {
            let tables = self.tables.clone();
            async move { Ok(tables.link(&code).await?.map(Arc::new)) }
        };
        // A deleted link is `Ok(None)`, so each error is an outage. A code that was unknown may exist by now.
        let stale = || self.cache.get_stale(code).filter(Option::is_some);
        tokio::select! {
            biased;
            link = self.cache.get_or_load_async(code, load) => link.or_else(|error| stale().ok_or(error)),
            Some(link) = async { sleep(STALE_AFTER).await; stale() } => Ok(link),
        }
    }

    /// Creates a link with an alias or a new code, and returns it when it is on the disk. Returns `None` if
    /// the alias is taken.
    pub(crate) async fn create(
        &self,
        url: String,
        alias: Option<String>,
        expires_at: Option<i64>,
        permanent: bool,
    ) -> Result<Option<Row>, Error> {
        let (code, created_at) = (alias.unwrap_or_default(), now());
        let mut row = Row { code, url, created_at, expires_at, permanent, clicks: 0 };
        if !row.code.is_empty() {
            let is_new = self.tables.insert(row.clone(), true).await?;
            self.changed(&row.code);
            return Ok(is_new.then_some(row));
        }
        loop {
            row.code = self.codes.encode(self.numbers.next().await?)?;
            // Somebody may have chosen this code as an alias.
            if self.tables.insert(row.clone(), false).await? {
                return Ok(Some(row));
            }
        }
    }

    /// Deletes a link with its clicks. Returns whether there was one.
    pub(crate) async fn delete(&self, code: &str) -> Result<bool, StoreError> {
        let found = self.tables.delete(code.to_owned()).await?;
        self.changed(code);
        Ok(found)
    }

    /// Removes a link from memory, so that the next request reads it again, and tells the other nodes.
    fn changed(&self, code: &str) {
        self.cache.remove(code);
        self.jobs.wake();
    }

    /// Tells the other nodes which links have changed, and forgets the links that they have changed.
    pub(crate) async fn follow(&self) {
        let announce = |code: String| async move { self.channel.send(&code).await };
        let listen = self.channel.listen(|message| match message {
            Message::Text(code) => drop(self.cache.remove(&code)),
            Message::Missed => self.cache.clear(),
        });
        tokio::join!(self.jobs.run(CHANGES, announce), listen);
    }
}
