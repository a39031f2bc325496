//! Limits that keep one person from using up the memory, the connections, or the database of all.

use std::time::Duration;

use service::{FairBulkhead, Store};
use voussoir::breaker::Bulkhead;
use voussoir::ratelimit::{Limit, RateLimiter};

use crate::error::{Error, Result};

/// Two waits in a row must end before the 30 s after which a request fails anyway.
const MAX_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Limits {
    requests: RateLimiter,
    /// Each upload and each download holds about four chunks in memory.
    pub(crate) uploads: FairBulkhead,
    pub(crate) downloads: FairBulkhead,
    /// Each listing reads hundreds of rows, so many of them would take all connections to the database.
    pub(crate) listings: FairBulkhead,
    /// Downloads and listings through links. They are separate, so that strangers cannot block the owners.
    pub(crate) visits: FairBulkhead,
    /// The requests of one address through links. Ten addresses cannot take all `visits` of an owner.
    pub(crate) visitors: FairBulkhead,
    /// Requests that wait for changes.
    pub(crate) watchers: FairBulkhead,
    /// In PostgreSQL, each write holds a connection while it waits for the row of its owner.
    pub(crate) writes: FairBulkhead,
}

impl Limits {
    pub(crate) fn new(requests: Limit, store: &Store) -> Self {
        Self {
            requests: RateLimiter::new(requests),
            uploads: queued("uploads", 8, 64),
            downloads: queued("downloads", 8, 64),
            listings: queued("listings", 8, 256),
            visits: queued("visitors", 64, 128),
            visitors: queued("requests from this address", 6, 10_000),
            watchers: queued("devices that wait", 32, 10_000),
            writes: queued("changes", store.pick(32, 2), 1000),
        }
    }

    /// Counts a request of a person, or of the address of a visitor.
    pub(crate) fn count_request(&self, sender: &str) -> Result<()> {
        let Err(denied) = self.requests.check(sender).into_result() else { return Ok(()) };
        Err(Error::TooMany { what: "requests", seconds: denied.retry_after_secs().unwrap_or(1) })
    }
}

fn queued(what: &'static str, each: u32, all: u32) -> FairBulkhead {
    let options = |limit| Bulkhead::builder(limit).queue(128).max_wait(MAX_WAIT);
    FairBulkhead::with_options(what, options(each), options(all))
}
