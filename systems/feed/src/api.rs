//! Mastodon's API, and the page. A handler validates its request, calls the domain logic or a query, and builds the
//! response.
//!
//! The server gives each route a rate limit and a fair share for each client. A route declares what it costs, and which
//! OAuth scope it needs.

// What the handlers share.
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

/// The cost of a request that returns a page or waits for a commit. Reading one row costs 1.
const PAGE: u32 = 3;

/// The cost of a request that reads hundreds of rows, or hashes a password.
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

/// Lets web clients on any site call the API with their tokens.
///
/// With the origin `*`, browsers do not reveal the response to a request with cookies. And [`access`] rejects a change
/// that another site sends with our cookie.
fn cors() -> CorsLayer {
    CorsLayer::new()
        .allow_origin(Any)
        .allow_methods(AllowMethods::mirror_request())
        // The wildcard would not cover `Authorization`.
        .allow_headers(AllowHeaders::mirror_request())
        .expose_headers(EXPOSED.map(HeaderName::from_static))
        .max_age(Duration::from_secs(7200))
}

/// Builds the response to a request that the server rejects before it reaches a route. Without CORS headers, a web
/// client would take a 429 for a network error.
pub(crate) fn rejection_response(problem: Problem) -> Response {
    let problem = problem
        .with_header(ACCESS_CONTROL_ALLOW_ORIGIN, HeaderValue::from_static("*"))
        .with_header(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("retry-after"));
    FeedError::from(problem).into_response()
}

/// Mastodon has more methods than we do, such as `PUT` for editing a post. axum rejects them without a body.
async fn explain_wrong_method(response: Response) -> Response {
    let status = response.status();
    if status != StatusCode::METHOD_NOT_ALLOWED {
        return response;
    }

    let detail = "This server does not support this method for this path.";
    FeedError::from(Problem::new(status, "feed:unsupported", detail)).into_response()
}
