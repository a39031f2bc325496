//! Limits that keep one person from using up the memory, the connections, or the database of all.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use common::Store;
use voussoir::breaker::{Bulkhead, BulkheadPermit};
use voussoir::ratelimit::{Limit, RateLimiter};
use voussoir::tower::PermitBody;

use crate::error::{Error, Result};

/// Two waits in a row must end before the 30 s after which a request fails anyway.
const MAX_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Limits {
    requests: RateLimiter,
    /// Each upload and each download holds about four chunks in memory.
    pub(crate) uploads: Bulkhead,
    pub(crate) downloads: Bulkhead,
    /// Each listing reads hundreds of rows, so many of them would take all connections to the database.
    pub(crate) listings: Bulkhead,
    /// Downloads and listings through links. They are separate, so that strangers cannot block the owners.
    pub(crate) visits: Bulkhead,
    /// The requests of one address through links. Ten addresses cannot take all `visits` of an owner.
    pub(crate) visitors: Bulkhead,
    /// Requests that wait for changes.
    pub(crate) watchers: Bulkhead,
    /// In PostgreSQL, each write holds a connection while it waits for the row of its owner.
    pub(crate) writes: Bulkhead,
}

impl Limits {
    pub(crate) fn new(requests: Limit, store: &Store) -> Self {
        Self {
            requests: RateLimiter::new(requests),
            uploads: queued(8, 64),
            downloads: queued(8, 64),
            listings: queued(8, 256),
            visits: queued(64, 128),
            visitors: queued(6, 10_000),
            watchers: queued(32, 10_000),
            writes: queued(store.pick(32, 2), 1000),
        }
    }

    /// Counts a request of a person, or of the address of a visitor.
    pub(crate) fn count_request(&self, sender: &str) -> Result<()> {
        let Err(denied) = self.requests.check(sender).into_result() else { return Ok(()) };
        Err(Error::TooMany { what: "requests", seconds: denied.retry_after_secs().unwrap_or(1) })
    }
}

/// Keeps a permit until a response has left the memory.
pub(crate) fn hold_until_sent(response: Response, permit: BulkheadPermit) -> Response {
    response.map(|body| Body::new(PermitBody::new(body, permit).until_sent()))
}

fn queued(per_key: u32, limit: u32) -> Bulkhead {
    Bulkhead::builder(limit).max_per_key(per_key).queue(256).max_wait(MAX_WAIT).build()
}
