//! The part of Mastodon's API that clients need.

mod caller;
mod entities;
mod form;
mod instance;
mod media;
mod oauth;
mod oauth_client;
mod paging;
mod params;
mod people;
mod publish;
mod statuses;
mod text;
mod timelines;

use std::sync::Arc;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use tower::ServiceExt;

use crate::app::App;
use crate::error::FeedError;

pub(crate) fn routes() -> Router<Arc<App>> {
    Router::new()
        .merge(instance::routes())
        .merge(oauth::routes())
        .merge(people::routes())
        .merge(publish::routes())
        .merge(statuses::routes())
        .merge(timelines::routes())
        .merge(media::routes())
        .fallback(async || FeedError::NotFound("route"))
        .layer(DefaultBodyLimit::max(params::MAX_BODY))
}

/// Treats `/api/v1/instance/` like `/api/v1/instance`, as Mastodon does. Clients rely on that.
pub(crate) fn ignore_final_slash(routes: Router) -> Router {
    Router::new().fallback_service(routes.map_request(|mut request: Request| {
        let uri = request.uri();
        if let Some(path) = uri.path().strip_suffix('/').filter(|path| !path.is_empty())
            && let Ok(uri) = format!("{path}?{}", uri.query().unwrap_or_default()).parse()
        {
            *request.uri_mut() = uri;
        }
        request
    }))
}
