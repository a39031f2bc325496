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

use axum::extract::DefaultBodyLimit;
use common::Routes;

use crate::app::App;
use crate::error::FeedError;

pub(crate) fn routes() -> Routes<Arc<App>> {
    Routes::new()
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
