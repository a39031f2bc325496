//! The memory that hyper, rustls, and the gateway hold for connections and requests, in bytes.
//!
//! The allocator cannot attribute memory to a client, so these are estimates for a client that tries to take as much as
//! it can. The tests in `memory.rs` check them against the memory of the process. Bodies have
//! [their own estimate](memory_for).

use http::{Request, Response};
use http_body::Body;

use crate::body::spool::memory_for;
use crate::protocol::headers;
use crate::protocol::socket::BUFFER;
use crate::route::Route;

/// A connection: its task, its write buffer, and a read buffer of the initial size.
pub(crate) const CONNECTION: u64 = 16 << 10;

/// What TLS adds to a connection: a handshake message, or later the records in both directions.
pub(crate) const TLS: u64 = 64 << 10;

/// What HTTP/2 adds to a connection: the table of its streams, which never shrinks, and one incomplete set of headers.
pub(crate) const HTTP2: u64 = 224 << 10;

/// The response to a request that was not admitted.
pub(super) const REJECTION: u64 = 4 << 10;

/// The state of gzip for one response.
pub(super) const COMPRESSOR: u64 = 400 << 10;

/// A request without its headers and bodies: its futures, and its connection to an upstream.
const REQUEST: u64 = 20 << 10;

/// The part of it that a response may use without a further charge, so that a small one never fails.
const SMALL_RESPONSE: u64 = 8 << 10;

/// The part of a response without a length that is charged before its status is sent. A later charge can only truncate
/// it.
const UNKNOWN_LENGTH: u64 = 4 << 10;

/// Returns the memory of a request without its bodies. Retries and the upstream's connection copy the headers.
pub(super) fn request<B>(request: &Request<B>) -> u64 {
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let line = request.method().as_str().len() + request.uri().host().map_or(0, str::len) + target;

    REQUEST + 3 * (line as u64 + headers::memory(request.headers()))
}

/// Returns the receive window for a response, which an upstream with HTTP/2 can fill before anyone asks for it.
pub(super) fn upstream_window(route: &Route) -> u64 {
    if route.has_http2_upstreams { BUFFER.into() } else { 0 }
}

/// Returns the memory that a response adds to its request, as far as its headers tell.
pub(super) fn response(response: &Response<impl Body>) -> u64 {
    let length = response.size_hint().exact().unwrap_or(UNKNOWN_LENGTH);
    let memory = headers::memory(response.headers()) + memory_for(length);
    if memory > SMALL_RESPONSE { memory } else { 0 }
}
