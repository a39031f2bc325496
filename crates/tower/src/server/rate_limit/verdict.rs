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
    /// Returns whether to serve the request. If not, answer with the [`status`](Self::status).
    pub fn is_allowed(&self) -> bool {
        self.refusal.is_none()
    }

    /// Returns 200 for an allowed request, and 429 for one that exceeds a limit. Other
    /// [reasons](crate::RefusalReason) have the status 400, 401, or 500.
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

    /// Returns the same [`headers`](Self::headers), for frameworks that use `http` 1.
    pub fn into_header_map(self) -> HeaderMap {
        self.headers
    }

    /// Returns why the request is refused, or `None` if it is allowed.
    pub fn refusal(&self) -> Option<Refusal> {
        self.refusal
    }

    /// Returns the decision of the limit. Its delay has already passed.
    ///
    /// Returns `None` if the limit is a shadow, or if the request cannot be counted, for example
    /// because it lacks its key.
    pub fn decision(&self) -> Option<Decision> {
        self.decision
    }
}
