//! The log entry for one request, which both the access log and the console show.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use common::trace::TRACEPARENT;
use http::header::{HOST, USER_AGENT};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, Request, Version};
use serde::{Serialize, Serializer};

use crate::protocol::problem::Problem;
use crate::protocol::request_id::REQUEST_ID;

static LOGGED_HEADERS: [HeaderName; 4] = [REQUEST_ID, TRACEPARENT, HOST, USER_AGENT];

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct LogEntry {
    /// The start of the request, in seconds since the Unix epoch.
    pub(crate) time: f64,
    #[serde(flatten)]
    pub(crate) texts: Texts,
    pub(crate) client: Option<IpAddr>,
    /// The name of the authenticated client.
    pub(crate) user: Option<Arc<str>>,
    pub(crate) route: Option<Arc<str>>,
    /// The upstream that answered, or else the last one that was tried.
    pub(crate) upstream: Option<Arc<str>>,
    pub(crate) attempts: Vec<Attempt>,
    /// Whether the response comes from the cache.
    pub(crate) cached: bool,
    pub(crate) status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) grpc_status: Option<u8>,
    /// The name of the problem, if there was one. For example, the gateway answered with an error
    /// of its own, the client left before the response, the response is incomplete, or its gRPC
    /// status reports a server failure.
    pub(crate) problem: Option<&'static str>,
    pub(crate) reason: Option<String>,
    /// Whether the gateway itself has rejected the request with a 4xx status.
    #[serde(skip)]
    pub(crate) is_refused: bool,
    pub(crate) end: End,
    /// The number of bytes of the response body that were passed on for sending.
    pub(crate) bytes: u64,
    /// The time until the response headers, in milliseconds.
    pub(crate) head_ms: Option<f64>,
    /// The time until the end of the response, in milliseconds.
    pub(crate) total_ms: f64,
}

/// An attempt to get a response from an upstream.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Attempt {
    pub(crate) upstream: Arc<str>,
    pub(crate) ms: f64,
    pub(crate) status: Option<u16>,
    pub(crate) error: Option<String>,
    #[serde(skip)]
    pub(crate) problem: Option<Problem>,
    /// Whether the attempt may have failed because of a dead pooled connection rather than the
    /// upstream itself.
    #[serde(skip)]
    pub(crate) is_stale: bool,
}

/// How a response ended: it was complete, or the client or the upstream cut it short. `Client` also
/// covers a failure to read the gateway's temporary file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum End {
    Complete,
    #[default]
    Client,
    Upstream,
}

/// The logged strings from the request and response headers. They are stored one per line in a
/// single buffer, so that they need only one allocation. HTTP allows no line breaks in them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Texts(Vec<u8>);

impl Texts {
    const NAMES: [&str; 8] =
        ["id", "trace", "method", "host", "path", "version", "user_agent", "limit"];

    pub(crate) fn of<B>(request: &Request<B>) -> Self {
        let [id, trace, host, user_agent] = first_values(request.headers(), &LOGGED_HEADERS);
        let uri = request.uri();
        let mut texts = Self(Vec::with_capacity(256));

        texts.push(id, 128);
        texts.push(trace.get(3..).unwrap_or_default(), 32);
        texts.push(request.method().as_str(), 32);
        texts.push(uri.host().map_or(host, str::as_bytes), 256);
        texts.push(uri.path_and_query().map_or("", PathAndQuery::as_str), 1024);

        let version = match request.version() {
            Version::HTTP_10 => "HTTP/1.0",
            Version::HTTP_2 => "HTTP/2.0",
            _ => "HTTP/1.1",
        };
        texts.push(version, 8);
        texts.push(user_agent, 256);
        texts
    }

    /// Appends the value for the next entry of `NAMES`. Truncates the value to `longest` bytes,
    /// because the gateway keeps thousands of log entries in memory.
    pub(crate) fn push(&mut self, text: impl AsRef<[u8]>, longest: usize) {
        let text = text.as_ref();
        self.0.extend_from_slice(&text[..text.len().min(longest)]);
        self.0.push(b'\n');
    }

    pub(crate) fn memory(&self) -> usize {
        self.0.capacity()
    }

    pub(crate) fn id(&self) -> &str {
        self.lines().next().and_then(|id| str::from_utf8(id).ok()).unwrap_or_default()
    }

    fn lines(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split(|byte| *byte == b'\n')
    }
}

impl Serialize for Texts {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut lines = self.lines().map(String::from_utf8_lossy);
        to.collect_map(Self::NAMES.map(|name| (name, lines.next().unwrap_or_default())))
    }
}

/// Returns the first value of each header in `names`, or an empty slice for a missing header. One
/// pass over the headers is faster than several lookups.
fn first_values<'a, const N: usize>(
    headers: &'a HeaderMap,
    names: &[HeaderName; N],
) -> [&'a [u8]; N] {
    let mut values = [None; N];
    for (name, value) in headers {
        if let Some(index) = names.iter().position(|wanted| wanted == name) {
            values[index].get_or_insert(value.as_bytes());
        }
    }
    values.map(Option::unwrap_or_default)
}

/// Converts a duration to milliseconds, with three decimal places.
pub(crate) fn millis(time: Duration) -> f64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX) as f64 / 1e3
}

/// Returns the seconds since 1970, with three decimal places.
pub(crate) fn unix_time() -> f64 {
    let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX) as f64 / 1e3
}
