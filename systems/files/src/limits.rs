//! Bulkheads for what the `common` crate does not limit, such as the memory used by uploads,
//! downloads, and listings, and concurrent writes to one user's files.

use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use voussoir::breaker::{Bulkhead, BulkheadPermit};
use voussoir::tower::PermitBody;

/// How long a request can wait for a permit. Some requests wait for two in a row, and both waits
/// must fit into the 30 s after which a request fails anyway.
const MAX_WAIT: Duration = Duration::from_secs(10);

pub(crate) struct Limits {
    /// Limits concurrent uploads, and `downloads` does the same for downloads. Each transfer holds
    /// about four chunks in memory.
    pub(crate) uploads: Bulkhead,
    pub(crate) downloads: Bulkhead,
    /// Limits concurrent WebDAV listings, each of which holds a page of entries until its client
    /// has read it.
    pub(crate) listings: Bulkhead,
    /// Limits downloads and listings through each owner's share links. These requests have a
    /// separate bulkhead, so that strangers cannot block the owner's own requests.
    pub(crate) visits: Bulkhead,
    /// Limits the share link requests from each visitor, identified by IPv4 address or IPv6 prefix.
    /// The limit is so low that even ten visitors cannot use up an owner's permits in `visits`.
    pub(crate) visitors: Bulkhead,
    /// Lets only two writes per owner reach the database: the running one, and the next in line. A
    /// row lock serializes the writes to an owner's files anyway, and in PostgreSQL, each write
    /// that waits for that lock would tie up a connection.
    pub(crate) writes: Bulkhead,
}

impl Limits {
    pub(crate) fn new() -> Self {
        Self {
            // The first number is the limit per key, which allows for a sync client's parallel
            // transfers or a browser's six connections. The second number is the limit for all keys
            // together, which bounds memory use.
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
    // Queue the excess requests, so that a client that sends a whole folder at once waits instead
    // of failing.
    Bulkhead::builder(limit).max_per_key(per_key).queue(256, MAX_WAIT).build()
}
