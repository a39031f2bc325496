//! Middleware that rejects cross-site requests (CSRF) and unknown host names (DNS rebinding). It
//! applies to all routes of a router.

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::map_request;
use http::StatusCode;
use http::header::UPGRADE;

use crate::{Problem, Routes, origin};

/// Rejects state-changing requests and WebSocket connections that come from pages on other origins.
/// Following a link still works.
pub fn same_origin<S: Clone + Send + Sync + 'static>(routes: Routes<S>) -> Routes<S> {
    routes.layer(map_request(async |request: Request| {
        let acts = !request.method().is_safe() || request.headers().contains_key(UPGRADE);
        if acts && origin::is_foreign(request.headers()) {
            return Err(Problem::cross_site());
        }
        Ok(request)
    }))
}

/// Like [`same_origin`], but also rejects all requests to an [unknown
/// host](origin::has_known_host). Use it for pages that need no password because only operators can
/// reach them. `names` is the system's option `--host`.
pub fn console<S: Clone + Send + Sync + 'static>(routes: Routes<S>, names: &[String]) -> Routes<S> {
    let names: Arc<[String]> = names.into();
    same_origin(routes).layer(map_request(move |request: Request| {
        let is_known = origin::has_known_host(request.headers(), &names);
        async move {
            let detail = "Use `localhost`, an IP address, or a name that `--host` allows.";
            let unknown = || Problem::new(StatusCode::FORBIDDEN, "unknown-host", detail);
            is_known.then_some(request).ok_or_else(unknown)
        }
    }))
}
