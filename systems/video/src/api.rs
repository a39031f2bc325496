//! The HTTP API. A handler validates its request, calls the domain logic or a query, and builds the
//! response.
//!
//! The server gives each route a rate limit and a fair share for each client. A route only has to
//! declare its cost, which is the number of rate limit tokens that a request takes. A request that
//! makes one small query costs 1.

mod page;
mod playback;
mod reactions;
mod tus;
mod videos;

use std::sync::Arc;

use axum::extract::{FromRequestParts, State};
use axum::middleware::{from_fn, map_response};
use axum::response::{IntoResponse, Response};
use common::Problem;
use common::accounts::Account;
use common::routes::{Route, Routes, delete, get, head, options, patch, post, put};
use http::HeaderValue;
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS};
use http::request::Parts;
use serde::Deserialize;

use crate::app::App;
use crate::ids::UserName;

/// The cost in rate limit tokens of the heavier requests, such as those that store an upload or
/// make several queries.
const HEAVY: u32 = 2;

/// The cost in rate limit tokens of a request that makes up to one query for each video in a list.
const LIST: u32 = 10;

type Shared = State<Arc<App>>;

pub(crate) fn routes(app: &Arc<App>) -> Routes {
    // Set no limit on the body here, because `Upload-Length` already bounds it.
    let upload = |route: Route<_>| route.transfer().max_body(u64::MAX).cost(HEAVY);
    let uploads = Routes::new()
        .route("/uploads", [post(tus::create).cost(HEAVY), options(tus::describe)])
        .route("/uploads/{id}", [head(tus::offset).cost(HEAVY), options(tus::describe)])
        .route("/uploads/{id}", [upload(patch(tus::append)), upload(post(tus::overridden))])
        .route("/uploads/{id}", delete(tus::terminate).cost(HEAVY))
        .route_layer(from_fn(tus::check_version));

    // The bandwidth limit `{kbit}` is part of the path, so that it also applies to the relative
    // URLs in a playlist.
    let for_all_sites = Routes::new()
        .route("/videos/{id}/{attempt}/{file}", get(playback::send).transfer())
        .route("/kbit/{kbit}/videos/{id}/{attempt}/{file}", get(playback::send).transfer())
        .merge(uploads)
        .route_layer(map_response(async |response| allow_all_sites(response)));

    Routes::new()
        .route("/", get(page::page()))
        .route("/status", get(page::status))
        .route("/videos", get(videos::published).cost(LIST))
        .route("/subscribed", get(videos::subscribed).cost(HEAVY))
        .route("/unfinished", get(videos::unfinished).cost(LIST))
        .route("/videos/{id}", [get(videos::show).cost(HEAVY), delete(videos::delete).cost(HEAVY)])
        .route("/videos/{id}/retry", post(videos::retry).cost(HEAVY))
        .route("/videos/{id}/like", [put(reactions::like), delete(reactions::like)])
        .route(
            "/videos/{id}/comments",
            [get(reactions::comments).cost(HEAVY), post(reactions::comment).cost(HEAVY)],
        )
        .route("/videos/{id}/comments/{number}", delete(reactions::delete_comment))
        .route(
            "/subscriptions/{owner}",
            [put(reactions::subscribe), delete(reactions::unsubscribe)],
        )
        .merge(for_all_sites)
        .with_state(Arc::clone(app))
}

/// Builds the response to a request that the server's limits reject. It has CORS headers, so that
/// players and uploaders on other sites can see the status.
pub(crate) fn rejection(problem: Problem) -> Response {
    allow_all_sites(problem.into_response())
}

/// Lets the pages of other sites read a response (CORS), but only for requests without cookies.
fn allow_all_sites(mut response: Response) -> Response {
    for name in [ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS] {
        response.headers_mut().insert(name, HeaderValue::from_static("*"));
    }
    response
}

/// An extractor for the user who sends a request.
struct User(UserName);

impl<S: Send + Sync> FromRequestParts<S> for User {
    type Rejection = <Account as FromRequestParts<S>>::Rejection;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self, Self::Rejection> {
        Ok(Self(Account::from_request_parts(request, state).await?.into()))
    }
}

/// The query parameter for paging. `before` is the position or comment number of the last item on
/// the previous page.
#[derive(Deserialize)]
struct Cursor<T> {
    before: Option<T>,
}
