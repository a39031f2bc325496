//! Limits that keep one person from using up the memory, the connections, or the database of all.

use std::time::Duration;

use service::Store;
use voussoir::breaker::{Bulkhead, BulkheadRegistry, Permit};
use voussoir::ratelimit::{Limit, RateLimiter};

use crate::error::{Error, Result};

/// Two waits in a row must end before the 30 s after which a request fails anyway.
const MAX_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Limits {
    requests: RateLimiter,
    /// Each upload and each download holds about four chunks in memory.
    pub(crate) uploads: Slots,
    pub(crate) downloads: Slots,
    /// Each listing reads hundreds of rows, so many of them would take all connections to the database.
    pub(crate) listings: Slots,
    /// Downloads and listings through links. They are separate, so that strangers cannot block the owners.
    pub(crate) visits: Slots,
    /// The requests of one address through links. They cannot take all `visits` of an owner.
    pub(crate) visitors: Slots,
    /// Requests that wait for changes.
    pub(crate) watchers: Slots,
    /// In PostgreSQL, each write holds a connection while it waits for the row of its owner.
    pub(crate) writes: Slots,
}

impl Limits {
    pub(crate) fn new(requests: Limit, store: &Store) -> Self {
        Self {
            requests: RateLimiter::new(requests),
            uploads: Slots::new("uploads", 8, 64),
            downloads: Slots::new("downloads", 8, 64),
            listings: Slots::new("listings", 8, 256),
            visits: Slots::new("visitors", 8, 32),
            visitors: Slots::new("requests from this address", 6, 10_000),
            watchers: Slots::new("devices that wait", 32, 10_000),
            writes: Slots::new("changes", store.pick(32, 2), 1000),
        }
    }

    /// Counts a request of a person, or of the address of a visitor.
    pub(crate) fn count_request(&self, sender: &str) -> Result<()> {
        let decision = self.requests.check(sender);
        if decision.is_allowed() {
            return Ok(());
        }
        let seconds = decision.retry_after().unwrap_or_default().as_secs() + 1;
        Err(Error::TooMany { what: "requests", seconds })
    }
}

/// A limit for work that runs at the same time: one for each key, and one for all keys together.
pub(crate) struct Slots {
    what: &'static str,
    each: BulkheadRegistry,
    all: Bulkhead,
}

pub(crate) type Slot = [Permit; 2];

impl Slots {
    fn new(what: &'static str, each: u32, all: u32) -> Self {
        let bulkhead = |limit| Bulkhead::builder(limit).queue(128).max_wait(MAX_WAIT);
        Self { what, each: BulkheadRegistry::new(bulkhead(each)), all: bulkhead(all).build() }
    }

    pub(crate) async fn acquire(&self, key: &str) -> Result<Slot> {
        let own = self.each.get(key).acquire_async().await;
        let own = own.map_err(|_| Error::TooMany { what: self.what, seconds: 1 })?;
        Ok([own, self.all.acquire_async().await.map_err(Error::unavailable)?])
    }
}
