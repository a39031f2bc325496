//! A stored response: how old it is, and how it is served and validated.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use http::header::{
    AGE, CONTENT_ENCODING, CONTENT_LENGTH, DATE, ETAG, IF_MODIFIED_SINCE, IF_NONE_MATCH,
    LAST_MODIFIED, VARY,
};
use http::{HeaderMap, HeaderName, Response, StatusCode};
use voussoir_core::Nanos;

use super::rules::{
    check_conditions, directive, initial_age, lifetime, seconds, shared_headers, values,
};

/// The memory of a header without its name and value, measured.
const HEADER_BYTES: usize = 170;

pub(super) struct StoredResponse {
    pub(super) status: StatusCode,
    headers: HeaderMap,
    pub(super) body: Bytes,
    pub(super) grace: Grace,
    lifetime: Duration,
    received: Nanos,
    age_when_received: Duration,
    is_refreshing: AtomicBool,
}

/// How long a response may be served after its lifetime (RFC 5861).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Grace {
    pub(super) while_revalidate: Duration,
    pub(super) if_error: Duration,
}

impl StoredResponse {
    /// Copies the head of a response that the service took the time `call` for. Returns `None` if it must not be shared.
    pub(super) fn new<B>(
        response: &Response<B>,
        call: Range<Nanos>,
        default: Grace,
    ) -> Option<Self> {
        let (headers, lifetime) = (response.headers(), lifetime(response)?);
        let age = initial_age(headers, call.end.saturating_duration_since(call.start));
        let forbids_stale =
            ["must-revalidate", "s-maxage"].iter().any(|name| directive(headers, name).is_some());
        let grace = |name, default| match directive(headers, name).and_then(seconds) {
            _ if forbids_stale => Duration::ZERO,
            given => given.unwrap_or(default),
        };
        Some(Self {
            status: response.status(),
            headers: shared_headers(headers)?,
            body: Bytes::new(),
            grace: Grace {
                while_revalidate: grace("stale-while-revalidate", default.while_revalidate),
                if_error: grace("stale-if-error", default.if_error),
            },
            lifetime,
            received: call.end,
            age_when_received: age,
            is_refreshing: AtomicBool::new(false),
        })
    }

    /// Returns whether the response is younger than its lifetime plus `grace`. Its age is unknown if the clock was
    /// set back.
    pub(super) fn is_usable(&self, now: Nanos, grace: Duration) -> bool {
        self.received <= now && self.age(now) < self.lifetime.saturating_add(grace)
    }

    /// Returns the response for a client with these headers.
    pub(super) fn response(&self, client: &HeaderMap, now: Nanos) -> Response<Bytes> {
        let mut response = self.to_response();
        response.headers_mut().insert(AGE, self.age(now).as_secs().into());
        check_conditions(response, client)
    }

    /// Returns `None` if another refresh is running.
    pub(super) fn begin_refresh(self: &Arc<Self>) -> Option<Refresh> {
        (!self.is_refreshing.swap(true, Relaxed)).then(|| Refresh(Arc::clone(self)))
    }

    /// Replaces the conditions of a client, so that status 304 can only mean that this response is still valid.
    pub(super) fn write_validators(&self, request: &mut HeaderMap) {
        for (validator, condition) in [(ETAG, IF_NONE_MATCH), (LAST_MODIFIED, IF_MODIFIED_SINCE)] {
            match self.headers.get(validator) {
                Some(value) => request.insert(condition, value.clone()),
                None => request.remove(condition),
            };
        }
    }

    /// Returns this response with the headers of a response with status 304.
    pub(super) fn confirmed_by(&self, newer: &HeaderMap) -> Response<Bytes> {
        let (mut response, mut newer) = (self.to_response(), newer.clone());
        newer.remove(CONTENT_LENGTH);
        newer.remove(CONTENT_ENCODING);
        // These headers belong to the old response, even if the new one does not have them.
        response.headers_mut().remove(AGE);
        response.headers_mut().remove(DATE);
        response.headers_mut().extend(newer);
        response
    }

    /// Returns the names of the request headers on which the response depends.
    pub(super) fn varies_by(&self) -> Vec<HeaderName> {
        values(&self.headers, &VARY).filter_map(|name| name.parse().ok()).collect()
    }

    pub(super) fn content_length(&self) -> Option<u64> {
        values(&self.headers, &CONTENT_LENGTH).next()?.parse().ok()
    }

    pub(super) fn bytes(&self) -> usize {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
        size_of::<Self>() + headers.sum::<usize>() + self.body.len()
    }

    fn age(&self, now: Nanos) -> Duration {
        self.age_when_received + now.saturating_duration_since(self.received)
    }

    fn to_response(&self) -> Response<Bytes> {
        let mut response = Response::new(self.body.clone());
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers.clone();
        response
    }
}

/// A refresh of a response. Another one can begin when this is dropped, also by a panic.
pub(super) struct Refresh(Arc<StoredResponse>);

impl Drop for Refresh {
    fn drop(&mut self) {
        self.0.is_refreshing.store(false, Relaxed);
    }
}
