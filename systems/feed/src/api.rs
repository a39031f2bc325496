//! Mastodon's API, and the routes of our web page. A handler validates its request, calls the
//! domain logic or a query, and builds the response.
//!
//! The shared server code applies a rate limit to each route, and gives each client a fair share of
//! the server. The routes here only declare their cost in rate limit tokens, and the OAuth scope
//! that they need.

// Code that the handlers share.
mod access;
mod entities;
mod multipart;
mod paging;
mod params;

// The handlers.
mod accounts;
mod console;
mod instance;
mod media;
mod notifications;
mod oauth;
mod pages;
mod publish;
mod search;
mod statuses;
mod timelines;

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::middleware::map_response;
use axum::response::{IntoResponse, Response};
use common::{Problem, Routes};
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS};
use http::{HeaderName, HeaderValue, StatusCode};
use serde_json::Value;
use tower_http::cors::{AllowHeaders, AllowMethods, Any, CorsLayer};

use crate::app::App;
use crate::error::{FeedError, Result};
use access::Access;

/// The cost, in rate limit tokens, of a request that returns a page of results or waits for a
/// commit. Reading one row costs 1.
const PAGE: u32 = 3;

/// The cost, in rate limit tokens, of a request that reads hundreds of rows or hashes a password.
const HEAVY: u32 = 10;

/// The response headers that a web client may read.
const EXPOSED: [&str; 6] = [
    "link",
    "retry-after",
    "x-ratelimit-limit",
    "x-ratelimit-remaining",
    "x-ratelimit-reset",
    "feed-order",
];

/// The result of most handlers.
type Answer = Result<Json<Value>>;

type Shared = axum::extract::State<Arc<App>>;

pub(crate) fn routes(app: &Arc<App>) -> Routes {
    let access = &Access::new(app);
    let for_all_sites = Routes::new()
        .merge(accounts::routes(access))
        .merge(instance::routes())
        .merge(media::routes(access))
        .merge(notifications::routes(access))
        .merge(oauth::routes())
        .merge(publish::routes(access))
        .merge(search::routes(access))
        .merge(statuses::routes(access))
        .merge(timelines::routes(access))
        .fallback(instance::missing_feature)
        .layer(map_response(explain_wrong_method))
        .layer(cors());

    Routes::new()
        .merge(console::routes())
        .merge(oauth::consent_routes())
        .merge(for_all_sites)
        .with_state(Arc::clone(app))
}

/// Returns the CORS layer, which lets web clients on any site call the API with their tokens.
///
/// This does not let other sites use our session cookie. With the origin `*`, browsers hide the
/// response to any request that carried cookies, and [`access`] rejects cross-site writes that rely
/// on the cookie.
fn cors() -> CorsLayer {
    CorsLayer::new()
        .allow_origin(Any)
        .allow_methods(AllowMethods::mirror_request())
        // Echo the requested headers, because the `*` wildcard does not cover `Authorization`.
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(EXPOSED.map(HeaderName::from_static))
        .max_age(Duration::from_secs(7200))
}

/// Builds the response to a request that the server rejects before any route sees it. This response
/// needs its own CORS headers, or a web client would see a network error instead of, say, a 429.
pub(crate) fn rejection_response(problem: Problem) -> Response {
    let problem = problem
        .with_header(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"))
        .with_header(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("retry-after"));
    FeedError::from(problem).into_response()
}

/// Adds an error body to axum's empty 405 responses. Clients get those when they use a Mastodon
/// feature that we do not have, such as `PUT` for editing a post.
async fn explain_wrong_method(response: Response) -> Response {
    let status = response.status();
    if status != StatusCode::METHOD_NOT_ALLOWED {
        return response;
    }

    let detail = "This server does not support this method for this path.";
    FeedError::from(Problem::new(status, "feed:unsupported", detail)).into_response()
}
