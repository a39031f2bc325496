//! Bulkheads for what the limits of `common` do not cover: the memory of transfers, and concurrent writes to one tree.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use voussoir::breaker::{Bulkhead, BulkheadPermit};
use voussoir::tower::PermitBody;

/// Two waits in a row must end before the 30 s after which a request fails anyway.
const MAX_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Limits {
    /// Each upload and each download holds about four chunks in memory.
    pub(crate) uploads: Bulkhead,
    pub(crate) downloads: Bulkhead,
    /// Each WebDAV listing holds a page of entries until its client has read it.
    pub(crate) listings: Bulkhead,
    /// Downloads and listings through links. They are separate, so that strangers cannot block the owners.
    pub(crate) visits: Bulkhead,
    /// The requests of one network through links. Ten networks cannot take all `visits` of an owner.
    pub(crate) visitors: Bulkhead,
    /// A row lock serializes the writes of a tree. In PostgreSQL, each write that waits for it holds a connection, so
    /// only two for each owner reach the database: the one that runs, and the next one.
    pub(crate) writes: Bulkhead,
}

impl Limits {
    pub(crate) fn new() -> Self {
        Self {
            // Sync clients transfer a few files concurrently, and a browser has six connections. The totals bound the
            // memory.
            uploads: queued(8, 64),
            downloads: queued(8, 64),
            listings: queued(8, 256),
            visits: queued(64, 128),
            visitors: queued(6, 10_000),
            writes: queued(2, 1000),
        }
    }
}

/// Holds a permit until the response body has been sent.
pub(crate) fn hold_until_sent(response: Response, permit: BulkheadPermit) -> Response {
    response.map(|body| Body::new(PermitBody::new(body, permit).until_sent()))
}

fn queued(per_key: u32, limit: u32) -> Bulkhead {
    // A client that sends a whole folder at once should wait instead of failing.
    Bulkhead::builder(limit).max_per_key(per_key).queue(256, MAX_WAIT).build()
}
