//! The memory that hyper, rustls, and the gateway hold for connections and requests, in bytes.
//!
//! The allocator cannot attribute memory to a client, so these are estimates for a client that tries to take as much as
//! it can. The tests in `memory.rs` check them against the memory of the process.

use http::Request;

use crate::body::spool::BODY_MEMORY;
use crate::protocol::headers;
use crate::protocol::socket::BUFFER;

/// A connection: its task and its write buffer. Its read buffer adds `bounds.head`.
pub(crate) const CONNECTION: u64 = 32 << 10;

/// What TLS adds to a connection: a handshake message, or later the records in both directions.
pub(crate) const TLS: u64 = 64 << 10;

/// What HTTP/2 adds to a connection: the table of its streams, one incomplete set of headers, and an unread rejection on
/// each stream. So a rejection needs no charge, and never ends the other requests of its connection.
pub(crate) const HTTP2: u64 = 512 << 10;

/// The state of gzip for one response.
pub(super) const COMPRESSOR: u64 = 400 << 10;

/// A request: its futures, its connection to an upstream or the window of its stream, and the body of its response.
const REQUEST: u64 = 2 * BUFFER as u64 + BODY_MEMORY;

/// Returns the memory of a request without its own body. Retries and the upstream's connection copy the headers.
pub(super) fn request<B>(request: &Request<B>) -> u64 {
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let line = request.method().as_str().len() + request.uri().host().map_or(0, str::len) + target;

    REQUEST + 3 * (line as u64 + headers::memory(request.headers()))
}
