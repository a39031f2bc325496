use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{
    AGE, CACHE_CONTROL, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, DATE, ETAG, EXPIRES,
    IF_MODIFIED_SINCE, IF_NONE_MATCH, LAST_MODIFIED, PRAGMA, SET_COOKIE, TE, TRAILER,
    TRANSFER_ENCODING, UPGRADE, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, response};
use http_body::Body;
use voussoir_core::{Clock, Nanos};

use super::CacheLayer;
use super::body::CachedBody;
use super::key::ResponseKey;

/// A complete response in the cache.
#[derive(Debug)]
pub(super) struct StoredResponse {
    key: ResponseKey,
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
    received: Nanos,
    /// The age of the response when it was received.
    initial_age: Duration,
    expires: Nanos,
    stale_while_revalidate: Duration,
    stale_if_error: Duration,
    is_refreshing: AtomicBool,
}

/// How to use a stored response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Freshness {
    /// Serve it.
    Fresh,
    /// Serve it, and request a new one.
    Refresh,
    /// Request a new one.
    Expired,
}

/// A refresh of a response. Another one can begin when this is dropped, also by a panic.
pub(super) struct Refresh(Arc<StoredResponse>);

impl Drop for Refresh {
    fn drop(&mut self) {
        self.0.is_refreshing.store(false, Ordering::Relaxed);
    }
}

/// Headers that belong to one connection.
const CONNECTION_HEADERS: [HeaderName; 6] =
    [CONNECTION, HeaderName::from_static("keep-alive"), TE, TRAILER, TRANSFER_ENCODING, UPGRADE];

/// The longest time to live. Services may send any number of seconds.
const MAX_TIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// The age of a response that other clients may get, and the rest of its time.
#[derive(Clone, Copy)]
pub(super) struct Lifetime {
    age: Duration,
    rest: Duration,
}

impl Lifetime {
    /// Returns `None` if other clients must not get the response (RFC 9111 §3 and §4.2).
    pub(super) fn of<B>(response: &Response<B>) -> Option<Self> {
        let (status, headers) = (response.status().as_u16(), response.headers());
        let is_known =
            matches!(status, 200 | 203 | 204 | 300..=303 | 307 | 308 | 404 | 405 | 410 | 414 | 501);
        let is_event_stream =
            |value: &HeaderValue| value.as_bytes().starts_with(b"text/event-stream");
        let is_private = headers.contains_key(SET_COOKIE)
            || headers.get(CONTENT_TYPE).is_some_and(is_event_stream)
            || values(headers, &VARY).any(|name| name == "*")
            || ["private", "no-store", "no-cache"]
                .iter()
                .any(|name| directive(headers, name).is_some());
        if is_private || !is_known {
            return None;
        }
        let time = match directive(headers, "s-maxage").or_else(|| directive(headers, "max-age")) {
            Some(seconds) => Duration::from_secs(seconds.parse().ok()?),
            // Without an explicit time, a response is not cached.
            None if headers.contains_key(PRAGMA) => return None,
            None => {
                let sent = date(headers, &DATE).unwrap_or_else(SystemTime::now);
                date(headers, &EXPIRES)?.duration_since(sent).ok()?
            }
        };
        let age = headers.get(AGE).and_then(|age| age.to_str().ok()?.parse().ok());
        let age = Duration::from_secs(age.unwrap_or(0));
        let rest = time.min(MAX_TIME).saturating_sub(age);
        (!rest.is_zero()).then_some(Self { age, rest })
    }
}

impl StoredResponse {
    /// `url` is the key of the URL, and `request` are the headers of the request.
    pub(super) fn new(
        layer: &CacheLayer,
        url: &ResponseKey,
        request: &HeaderMap,
        head: &response::Parts,
        body: Bytes,
        lifetime: Lifetime,
    ) -> Self {
        let now = Clock::system().now();
        let mut headers = HeaderMap::with_capacity(head.headers.len());
        for (name, value) in &head.headers {
            let is_listed = |listed: &str| listed.eq_ignore_ascii_case(name.as_str());
            if !CONNECTION_HEADERS.contains(name)
                && !describes_limit(name)
                && !values(&head.headers, &CONNECTION).any(is_listed)
            {
                // A copy, because the value may be a part of a large buffer.
                let copy = HeaderValue::from_bytes(value.as_bytes());
                headers.append(name, copy.unwrap_or_else(|_| value.clone()));
            }
        }
        let forbids_stale = ["must-revalidate", "proxy-revalidate", "s-maxage"]
            .iter()
            .any(|name| directive(&headers, name).is_some());
        let grace = |name, default| match seconds(&headers, name) {
            _ if forbids_stale => Duration::ZERO,
            given => given.unwrap_or(default).min(MAX_TIME),
        };
        Self {
            key: url.variant(&varies_by(&headers), request),
            status: head.status,
            received: now,
            initial_age: lifetime.age,
            expires: now.saturating_add(lifetime.rest),
            stale_while_revalidate: grace("stale-while-revalidate", layer.stale_while_revalidate),
            stale_if_error: grace("stale-if-error", layer.stale_if_error),
            is_refreshing: AtomicBool::new(false),
            headers,
            body,
        }
    }

    pub(super) fn key(&self) -> &ResponseKey {
        &self.key
    }

    /// Returns the names of the request headers on which the response depends.
    pub(super) fn varies_by(&self) -> Vec<HeaderName> {
        varies_by(&self.headers)
    }

    /// Returns whether this is the response to a request for `url` with these headers.
    pub(super) fn matches(&self, url: &ResponseKey, request: &HeaderMap) -> bool {
        self.key == url.variant(&self.varies_by(), request)
    }

    /// Returns how long to keep the response. An old one can still be validated.
    pub(super) fn keep_for(&self) -> Duration {
        let ttl = self.expires.saturating_duration_since(self.received);
        let has_validator =
            [ETAG, LAST_MODIFIED].iter().any(|name| self.headers.contains_key(name));
        let validation = if has_validator { ttl } else { Duration::ZERO };
        ttl + validation.max(self.stale_while_revalidate).max(self.stale_if_error)
    }

    pub(super) fn size(&self) -> u64 {
        let headers = self.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
        // The map and its allocations need up to 200 bytes for each header, measured.
        let headers = headers.sum::<usize>() + 200 * self.headers.len();
        (size_of::<Self>() + headers + self.body.len()) as u64
    }

    pub(super) fn is_fresh(&self) -> bool {
        Clock::system().now() < self.expires
    }

    fn age(&self, now: Nanos) -> Duration {
        self.initial_age + now.saturating_duration_since(self.received)
    }

    /// Returns how to use the response for a request with these headers.
    pub(super) fn freshness(&self, request: &HeaderMap, now: Nanos) -> Freshness {
        let rest = self.expires.saturating_duration_since(now);
        let is_accepted = directive(request, "no-cache").is_none()
            && seconds(request, "max-age").is_none_or(|limit| self.age(now) < limit)
            && seconds(request, "min-fresh").is_none_or(|limit| rest >= limit);
        match now.saturating_duration_since(self.expires) {
            _ if !is_accepted => Freshness::Expired,
            _ if !rest.is_zero() => Freshness::Fresh,
            expired if expired < self.stale_while_revalidate => Freshness::Refresh,
            _ => Freshness::Expired,
        }
    }

    /// Returns whether to serve the response after the service failed.
    pub(super) fn replaces_failure(&self, now: Nanos) -> bool {
        now.saturating_duration_since(self.expires) < self.stale_if_error
    }

    /// Returns whether the caller should request a new response. Only one at a time should.
    pub(super) fn begin_refresh(self: &Arc<Self>) -> Option<Refresh> {
        let is_first = !self.is_refreshing.swap(true, Ordering::Relaxed);
        is_first.then(|| Refresh(Arc::clone(self)))
    }

    /// Returns the response for a later request, with its age.
    pub(super) fn cached<B>(&self, request: &HeaderMap, now: Nanos) -> Response<CachedBody<B>>
    where
        B: Body<Data = Bytes>,
    {
        let mut response = self.response(request);
        response.headers_mut().insert(AGE, self.age(now).as_secs().into());
        response
    }

    /// Returns the response for a request: status 304 if the client has it already.
    pub(super) fn response<B>(&self, request: &HeaderMap) -> Response<CachedBody<B>>
    where
        B: Body<Data = Bytes>,
    {
        let mut response = Response::new(CachedBody::default());
        *response.headers_mut() = self.headers.clone();
        if self.status.is_success() && self.is_known_to(request) {
            *response.status_mut() = StatusCode::NOT_MODIFIED;
            response.headers_mut().remove(CONTENT_LENGTH);
        } else {
            *response.status_mut() = self.status;
            *response.body_mut() = CachedBody::complete(self.body.clone());
        }
        response
    }

    /// Returns whether a client with these headers has the response already (RFC 9110 §13).
    fn is_known_to(&self, request: &HeaderMap) -> bool {
        if request.contains_key(IF_NONE_MATCH) {
            let ours = self.headers.get(ETAG).and_then(|tag| tag.to_str().ok());
            let ours = ours.map(|tag| tag.trim_start_matches("W/"));
            return values(request, &IF_NONE_MATCH)
                .any(|tag| tag == "*" || Some(tag.trim_start_matches("W/")) == ours);
        }
        match (date(&self.headers, &LAST_MODIFIED), date(request, &IF_MODIFIED_SINCE)) {
            (Some(modified), Some(since)) => modified <= since,
            _ => false,
        }
    }

    /// Asks the service whether this response is still valid.
    pub(super) fn write_validators(&self, request: &mut HeaderMap) {
        for (ours, theirs) in [(ETAG, IF_NONE_MATCH), (LAST_MODIFIED, IF_MODIFIED_SINCE)] {
            if let Some(value) = self.headers.get(ours) {
                request.insert(theirs, value.clone());
            }
        }
    }

    /// Returns this response with the headers of a response with status 304.
    pub(super) fn validated<B>(&self, newer: &HeaderMap) -> Response<CachedBody<B>>
    where
        B: Body<Data = Bytes>,
    {
        let mut response = Response::new(CachedBody::complete(self.body.clone()));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.clone_from(&self.headers);
        // They belong to the old response, even if the new one does not have them.
        headers.remove(AGE);
        headers.remove(DATE);
        for name in newer.keys().filter(|name| **name != CONTENT_LENGTH) {
            headers.remove(name);
            for value in newer.get_all(name) {
                headers.append(name, value.clone());
            }
        }
        response
    }
}

/// Returns whether a header, such as `X-RateLimit-Remaining`, describes the limit of a single client.
pub(super) fn describes_limit(name: &HeaderName) -> bool {
    name.as_str().contains("ratelimit")
}

fn varies_by(headers: &HeaderMap) -> Vec<HeaderName> {
    let mut names: Vec<_> = values(headers, &VARY).filter_map(|name| name.parse().ok()).collect();
    names.sort_unstable_by(|one: &HeaderName, other| one.as_str().cmp(other.as_str()));
    names.dedup();
    names
}

/// Returns the elements of all headers with this name.
fn values<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a str> {
    let lines = headers.get_all(name).into_iter().filter_map(|value| value.to_str().ok());
    lines.flat_map(|line| line.split(',')).map(str::trim)
}

/// Returns the value of a directive in `Cache-Control`, which is empty if it has none.
pub(super) fn directive<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    values(headers, &CACHE_CONTROL).find_map(|directive| {
        let (found, value) = directive.split_once('=').unwrap_or((directive, ""));
        found.trim().eq_ignore_ascii_case(name).then(|| value.trim().trim_matches('"'))
    })
}

fn seconds(headers: &HeaderMap, name: &str) -> Option<Duration> {
    directive(headers, name)?.parse().ok().map(Duration::from_secs)
}

fn date(headers: &HeaderMap, name: &HeaderName) -> Option<SystemTime> {
    httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok()
}
