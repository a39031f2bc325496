use http::{HeaderMap, StatusCode};
use voussoir_ratelimit::Decision;

use crate::server::refusal::Refusal;

/// The result of [`RateLimitLayer::check`](crate::RateLimitLayer::check): whether to serve a
/// request, and the headers for its response.
#[derive(Clone, Debug)]
#[must_use = "a rate limit has no effect unless you refuse the requests that are not allowed"]
pub struct RateLimitVerdict {
    pub(super) refusal: Option<Refusal>,
    pub(super) decision: Option<Decision>,
    pub(super) headers: HeaderMap,
}

impl RateLimitVerdict {
    /// Returns whether to serve the request. If not, respond with [`status`](Self::status).
    pub fn is_allowed(&self) -> bool {
        self.refusal.is_none()
    }

    /// Returns the HTTP status: 200 if the request is allowed, and 429 if it exceeds a limit. A
    /// request that is refused for [another reason](crate::RefusalReason) gets 400, 401, 500, or
    /// 503.
    pub fn status(&self) -> u16 {
        self.refusal.map_or(StatusCode::OK, |refusal| refusal.status()).as_u16()
    }

    /// Returns the headers to set on the response, whether or not the request is allowed.
    ///
    /// Each name occurs once, in lower case. Names and values are valid in HTTP, and contain only
    /// ASCII.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)))
    }

    /// Returns the [`headers`](Self::headers) as a `HeaderMap`, for frameworks that use `http` 1.
    pub fn into_header_map(self) -> HeaderMap {
        self.headers
    }

    /// Returns why the request is refused, or `None` if it is allowed.
    pub fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    /// Returns the limiter's decision, whose delay `check` has already waited for. Returns `None`
    /// in [shadow mode](crate::RateLimitLayer::shadow), or if the request could not be counted.
    pub fn decision(&self) -> Option<Decision> {
        self.decision
    }
}
