//! The `traceparent` header ([W3C Trace Context](https://www.w3.org/TR/trace-context/)), whose
//! trace id links the log lines of one request across all systems.
//!
//! The server runs each request [`within`] its trace. Send [`current`] along with outgoing
//! requests. Work that outlives the request, such as a job or a WebSocket, must store that string
//! and call `within` itself.

use http::HeaderName;
use tracing::Instrument;

/// The name of the header.
pub const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

tokio::task_local! {
    static CURRENT: String;
}

/// Returns the `traceparent` of the running work, if it has one.
pub fn current() -> Option<String> {
    CURRENT.try_with(String::clone).ok()
}

/// Runs `work`, and adds the trace id to the lines that it logs. An invalid `traceparent` is
/// ignored.
pub async fn within<F: Future>(traceparent: Option<String>, work: F) -> F::Output {
    let Some(header) = traceparent.filter(|header| is_valid(header.as_bytes())) else {
        return work.await;
    };

    // Use an error-level span, because `RUST_LOG=warn` would disable a lower-level span, and
    // warnings would lose the id.
    let span = tracing::error_span!("trace", id = header.split('-').nth(1));
    CURRENT.scope(header, work.instrument(span)).await
}

/// Returns whether a `traceparent` header is well-formed, has version 00, and has a nonzero trace
/// id and parent id.
pub fn is_valid(header: &[u8]) -> bool {
    let is_hex = |text: &[u8]| text.iter().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    let is_id = |text: &[u8]| is_hex(text) && text.iter().any(|byte| *byte != b'0');

    let parts: Vec<&[u8]> = header.split(|byte| *byte == b'-').collect();
    let [b"00", trace, parent, flags] = parts[..] else { return false };
    (trace.len(), parent.len(), flags.len()) == (32, 16, 2)
        && is_id(trace)
        && is_id(parent)
        && is_hex(flags)
}
