//! Request ids. Each request gets a number, which identifies it in the logs of all servers that it
//! passes through. The number goes into `X-Request-Id` and, if the access log is on, into
//! `traceparent` for distributed tracing. Valid values from the client are kept instead.

use std::time::Duration;

use bytes::Bytes;
use common::trace::{TRACEPARENT, is_valid};
use http::{HeaderMap, HeaderName, HeaderValue};
use voussoir::ConfigError;
use voussoir::idgen::{Base62, ClockStrategy, Layout, Snowflake, SnowflakeId};

/// The name of the header that carries the request id.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Creates a number for each request.
#[derive(Debug)]
pub(crate) struct RequestIds {
    ids: Snowflake,
    /// A random number, so that several gateways create different ids.
    gateway: u64,
    /// The `gateway` number, encoded in Base62.
    gateway_text: String,
}

/// The number of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestNumber<'a> {
    source: &'a RequestIds,
    id: u64,
}

impl RequestIds {
    pub(crate) fn new() -> Result<Self, ConfigError> {
        // If the generator runs out of ids or the clock goes backward, borrow future timestamps
        // instead of making requests wait. An inexact time in a request id does no harm.
        let borrow = ClockStrategy::Borrow { at_most: Duration::MAX };
        let ids = Snowflake::builder(Layout::TWITTER)
            .worker(0)
            .when_exhausted(borrow)
            .when_clock_behind(borrow)
            .build()?;

        let gateway = rand::random();
        Ok(Self { ids, gateway, gateway_text: Base62::encode_fixed(gateway) })
    }

    pub(crate) fn next(&self) -> RequestNumber<'_> {
        // The generator's timestamps do not overflow until the year 2080, so it should not fail. If
        // it does, use a fixed number instead of failing the request.
        let id = self.ids.next().map_or(1, SnowflakeId::to_u64);
        RequestNumber { source: self, id }
    }
}

impl RequestNumber<'_> {
    /// Returns the client's request id if it is safe to log. Otherwise, creates an id that sorts by
    /// time, such as `1ptWyK4WgZU-5tXaP0kQz1b`, and inserts it into `headers`.
    pub(crate) fn get_or_insert(self, headers: &mut HeaderMap) -> HeaderValue {
        let mut given = headers.get_all(REQUEST_ID).iter();
        if let (Some(id), None) = (given.next(), given.next())
            && is_plain(id.as_bytes())
        {
            return id.clone();
        }

        let id = [&Base62::encode_fixed(self.id), "-", &self.source.gateway_text].concat();
        let id = HeaderValue::from_maybe_shared(Bytes::from(id)).expect("letters and digits");
        headers.insert(REQUEST_ID, id.clone());
        id
    }

    /// Adds a `traceparent` header unless the request has a valid one, so that the access log and
    /// the upstreams' traces share an id. An existing trace passes through unchanged, because the
    /// gateway exports no spans.
    pub(crate) fn start_trace(self, headers: &mut HeaderMap) {
        if !headers.get(TRACEPARENT).is_some_and(|given| is_valid(given.as_bytes())) {
            let header =
                format!("00-{:016x}{id:016x}-{id:016x}-01", self.source.gateway, id = self.id);
            headers.insert(TRACEPARENT, header.try_into().expect("letters and digits"));
            headers.remove("tracestate");
        }
    }
}

/// Returns whether an id has 1 to 128 characters, all of which are safe to log.
fn is_plain(id: &[u8]) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.:+/=@~".contains(byte);
    (1..=128).contains(&id.len()) && id.iter().all(is_plain)
}
