//! `traceparent` ([W3C Trace Context](https://www.w3.org/TR/trace-context/)): lets tracing tools connect
//! the requests that belong together in the logs of all servers.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use service::trace::is_valid;

use crate::request_id::RequestNumber;

pub(crate) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");

/// Starts a trace for a request that belongs to none, so that the log and the traces of the upstreams have
/// the same id. Other traces pass through unchanged, because the gateway exports no spans.
pub(crate) fn start_trace(number: RequestNumber, headers: &mut HeaderMap) {
    if headers.get(TRACEPARENT).is_some_and(|given| is_valid(given.as_bytes())) {
        return;
    }
    headers.remove(TRACESTATE);
    let id = hex(number.id);
    let header = [b"00-", &hex(number.gateway)[..], &id, b"-", &id, b"-01"].concat();
    let header = HeaderValue::from_maybe_shared(Bytes::from(header)).expect("letters and digits");
    headers.insert(TRACEPARENT, header);
}

/// Returns the hexadecimal digits of a number.
fn hex(number: u64) -> [u8; 16] {
    std::array::from_fn(|at| b"0123456789abcdef"[(number >> (60 - 4 * at)) as usize % 16])
}
