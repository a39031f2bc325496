//! The service's two protocols: HTTP for proxies and the web page, and the Redis protocol (RESP)
//! for Redis clients.

mod commands;
mod forward_auth;
mod lanes;
pub(crate) mod resp;
mod status;

use std::sync::Arc;

use axum::Json;
use common::routes::{Routes, any, get, post};
use common::{Page, Problem};
use http::StatusCode;

use crate::app::App;

pub(crate) fn routes(app: &Arc<App>, resp_port: u16) -> Routes {
    let page = Page::new(
        "Rate limiter",
        include_str!("../web/page.css"),
        include_str!("../web/page.html"),
        include_str!("../web/page.js"),
    )
    .with_primitives(&[
        ("RateLimiter", "limiter/src/api/lanes.rs"),
        ("SharedLimiter", "limiter/src/backend.rs"),
    ]);

    Routes::new()
        // `/check` has no rate limit of its own, because only trusted proxies can use it, and they
        // call it for all of their clients. It needs no limit on the body either, because it never
        // reads the body.
        .route("/check", any(forward_auth::check).unlimited().max_body(u64::MAX))
        .route("/rules", get(status::show))
        .route("/resp", get(async move || Json(resp_port)))
        .route("/lanes", post(lanes::judge).cost(2).max_body(8 << 10))
        .route("/", get(async || page))
        .with_state(Arc::clone(app))
}

/// Creates the error response for a client that is not in a trusted network.
fn untrusted(status: StatusCode, detail: String) -> Problem {
    Problem::new(status, "limiter:untrusted", detail)
}
