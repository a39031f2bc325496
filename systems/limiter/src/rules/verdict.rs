//! The answer to a proxy that asks whether it may forward a request.

use http::header::{CACHE_CONTROL, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use voussoir::ratelimit::{Decision, Plan};
use voussoir::tower::HeaderStyle;

/// Whether a proxy may forward a request, and the headers for its client.
#[derive(Debug)]
pub struct Verdict {
    /// The status: 200 if the request is allowed, 429 if it exceeds a limit, 401 if a required key
    /// is missing, 400 if the request is invalid or its path is ambiguous, and 503 if a limiter
    /// fails closed.
    pub status: StatusCode,
    /// The rate limit headers for the strictest limit. A refusal also has `Cache-Control`, and a
    /// 401 has `WWW-Authenticate`.
    pub headers: HeaderMap,
}

/// Why a request is refused even if the limits allow it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The method or the target is invalid.
    Invalid,
    /// A rule requires a key that the request lacks.
    KeyMissing,
    /// Servers could interpret the path in so many ways that the rate limit key cannot be
    /// determined.
    PathAmbiguous,
}

impl Verdict {
    pub(super) fn new(limit: Option<(Decision, Plan)>, refusal: Option<Refusal>) -> Self {
        let denial = limit.as_ref().map(|(decision, _)| decision).filter(|it| !it.is_allowed());
        let status = match (denial, refusal) {
            (Some(denial), _) if denial.is_unavailable() => StatusCode::SERVICE_UNAVAILABLE,
            (Some(_), _) => StatusCode::TOO_MANY_REQUESTS,
            (None, Some(Refusal::Invalid | Refusal::PathAmbiguous)) => StatusCode::BAD_REQUEST,
            (None, Some(Refusal::KeyMissing)) => StatusCode::UNAUTHORIZED,
            (None, None) => StatusCode::OK,
        };

        let mut headers = HeaderMap::new();
        if status == StatusCode::UNAUTHORIZED {
            // RFC 9110 §15.5.2 requires a challenge with status 401. No scheme is registered for
            // API keys, so we use the informal `ApiKey`.
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("ApiKey"));
        }
        if status != StatusCode::OK {
            // A refusal applies only to this one request, so caches must not store it.
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        if let Some((decision, plan)) = limit {
            HeaderStyle::default().write(&mut headers, &plan, decision);
        }

        Self { status, headers }
    }
}
