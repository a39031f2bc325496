//! A stored response: how old it is, and how it is served.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use http::header::{AGE, CONTENT_LENGTH};
use http::{HeaderMap, HeaderName, Response, StatusCode};
use tokio::time::Instant;

use super::rules::{
    check_conditions, directive, initial_age, lifetime, seconds, shared_headers, values, varies_by,
};

/// The measured overhead of a header in bytes, not counting its name and its value.
const HEADER_BYTES: usize = 170;

pub(super) struct StoredResponse {
    pub(super) status: StatusCode,
    headers: HeaderMap,
    pub(super) body: Bytes,
    pub(super) grace: Grace,
    lifetime: Duration,
    /// From when the request was sent to when the response headers arrived.
    pub(super) call: Range<Instant>,
    age_when_received: Duration,
    forecast: Forecast,
    /// Whether the service has since sent a response that could not be stored.
    has_unshared_successor: AtomicBool,
}

/// What to expect from the next response for a URL, judging by the last one.
#[derive(Clone, Default)]
pub(super) struct Forecast {
    pub(super) latency: Duration,
    /// How long the response stays fresh, counted from when its request was sent. If this is zero,
    /// requests do not wait for each other's responses.
    pub(super) lifetime: Duration,
    /// The request headers that the response names in `Vary`.
    pub(super) varies_by: Arc<[HeaderName]>,
}

/// How long a response may be served after its lifetime (RFC 5861).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Grace {
    pub(super) while_revalidate: Duration,
    pub(super) if_error: Duration,
}

impl StoredResponse {
    /// Copies the status and headers of a response. `request` has the headers of its request, and
    /// `call` is the time between the two. Returns `None` if the response cannot be cached.
    pub(super) fn new<B>(
        request: &HeaderMap,
        response: &Response<B>,
        call: Range<Instant>,
    ) -> Option<Self> {
        let headers = response.headers();
        let lifetime = lifetime(request, response)?;
        let latency = call.end.saturating_duration_since(call.start);

        let grace = Grace::of(headers);
        if lifetime.is_zero() && grace.while_revalidate.is_zero() && grace.if_error.is_zero() {
            return None;
        }

        let age = initial_age(headers, latency);
        let forecast = Forecast {
            latency,
            lifetime: lifetime.saturating_sub(age.saturating_sub(latency)),
            varies_by: varies_by(headers)?.into(),
        };

        Some(Self {
            status: response.status(),
            headers: shared_headers(headers)?,
            body: Bytes::new(),
            grace,
            lifetime,
            call,
            age_when_received: age,
            forecast,
            has_unshared_successor: AtomicBool::new(false),
        })
    }

    /// Returns whether the response is younger than its lifetime plus `grace`.
    pub(super) fn is_usable(&self, now: Instant, grace: Duration) -> bool {
        self.age(now) < self.lifetime.saturating_add(grace)
    }

    /// Returns the response for a client with these headers.
    pub(super) fn response(&self, client: &HeaderMap, now: Instant) -> Response<Bytes> {
        let mut response = self.to_response();
        response.headers_mut().insert(AGE, self.age(now).as_secs().into());
        check_conditions(response, client)
    }

    pub(super) fn forecast(&self) -> Forecast {
        let mut forecast = self.forecast.clone();
        if self.has_unshared_successor.load(Relaxed) {
            forecast.lifetime = Duration::ZERO;
        }
        forecast
    }

    /// Makes the requests that find this response expired call the service themselves, instead of
    /// waiting for one request to refresh it.
    pub(super) fn stop_collapsing(&self) {
        self.has_unshared_successor.store(true, Relaxed);
    }

    pub(super) fn content_length(&self) -> Option<u64> {
        values(&self.headers, &CONTENT_LENGTH).next()?.parse().ok()
    }

    pub(super) fn bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
        size_of::<Self>() + self.forecast.bytes() + headers.sum::<usize>() + self.body.len()
    }

    fn age(&self, now: Instant) -> Duration {
        self.age_when_received + now.saturating_duration_since(self.call.end)
    }

    fn to_response(&self) -> Response<Bytes> {
        let mut response = Response::new(self.body.clone());
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers.clone();
        response
    }
}

impl Grace {
    /// Returns how long a response with these headers may be served stale.
    fn of(headers: &HeaderMap) -> Self {
        if ["must-revalidate", "s-maxage"].iter().any(|name| directive(headers, name).is_some()) {
            return Self::default();
        }

        let given = |name| directive(headers, name).and_then(seconds).unwrap_or_default();
        Self {
            while_revalidate: given("stale-while-revalidate"),
            if_error: given("stale-if-error"),
        }
    }
}

impl Forecast {
    /// Returns the bytes that the header names in `varies_by` use.
    pub(super) fn bytes(&self) -> usize {
        let name_bytes: usize = self.varies_by.iter().map(|name| name.as_str().len()).sum();
        size_of_val(&*self.varies_by) + name_bytes
    }
}
