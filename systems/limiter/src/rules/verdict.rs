//! The response to the check of a proxy.

use http::header::{CACHE_CONTROL, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, StatusCode};
use voussoir::ratelimit::{Decision, Plan};
use voussoir::tower::HeaderStyle;

/// Whether a proxy may forward a request, and the headers for its client.
#[derive(Debug)]
pub struct Verdict {
    /// 200 if the request is allowed, and 429 if it exceeds a limit. 401 if it lacks a key, and 400
    /// if it is invalid or its path is ambiguous.
    pub status: StatusCode,
    /// The headers of the strictest limit, and those of a refusal.
    pub headers: HeaderMap,
}

/// Why a request is refused even if the limits allow it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The method or the target is invalid.
    Invalid,
    /// A rule requires a key that the request lacks.
    KeyMissing,
    /// Servers could read the path in too many ways to find its key.
    PathAmbiguous,
}

impl Verdict {
    pub(super) fn new(limit: Option<(Decision, Plan)>, refusal: Option<Refusal>) -> Self {
        let is_denied = limit.as_ref().is_some_and(|(decision, _)| !decision.is_allowed());
        let status = match refusal {
            _ if is_denied => StatusCode::TOO_MANY_REQUESTS,
            Some(Refusal::Invalid | Refusal::PathAmbiguous) => StatusCode::BAD_REQUEST,
            Some(Refusal::KeyMissing) => StatusCode::UNAUTHORIZED,
            None => StatusCode::OK,
        };

        let mut headers = HeaderMap::new();
        if status == StatusCode::UNAUTHORIZED {
            // RFC 9110 §15.5.2 requires a challenge. There is no registered one for keys.
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("ApiKey"));
        }
        if status != StatusCode::OK {
            // A refusal is meant for one request.
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        }
        if let Some((decision, plan)) = limit {
            HeaderStyle::default().write(&mut headers, &plan, decision);
        }

        Self { status, headers }
    }
}
