//! `POST /shorten`: creates a link.

use std::borrow::Cow;
use std::num::NonZero;
use std::sync::Arc;

use axum::Json;
use axum::extract::Request;
use axum::middleware::{map_request_with_state, map_response};
use axum::response::IntoResponse;
use common::routes::{Routes, post};
use common::{Error, JsonBody, Problem, guard, time};
use http::header::LOCATION;
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;
use serde_json::json;
use voussoir::ratelimit::{Limit, Plan, RateLimiter};
use voussoir::tower::RateLimitLayer;

use super::caller::Caller;
use super::{WRITE, idempotency, validate};
use crate::app::App;
use crate::codes;
use crate::error::{Result, WriteError};
use crate::link::Link;

/// The maximum size of a request body. It is enough for the longest URL, even if JSON escapes each
/// of its characters.
const MAX_BODY: u64 = 64 << 10;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewLink {
    url: String,
    alias: Option<String>,
    /// The link's lifetime in seconds.
    expires_in: Option<NonZero<u32>>,
    #[serde(default)]
    permanent: bool,
    forward_query: Option<bool>,
}

pub(super) fn routes(app: &Arc<App>) -> Result<Routes<Arc<App>>, Error> {
    // The layer added last runs first. The origin and the API key are checked before the rate
    // limit, so that cross-site or unauthorized requests cannot use up an address's limit.
    let route = post(shorten)
        .cost(WRITE)
        .max_body(MAX_BODY)
        .layer(idempotency::layer(app))
        .layer(map_response(idempotency::explain))
        .layer(rate_limit(&app.options.limit)?)
        .layer(map_request_with_state(Arc::clone(app), admit));
    Ok(guard::same_origin(Routes::new().route("/shorten", route)))
}

async fn shorten(
    caller: Caller,
    headers: HeaderMap,
    JsonBody(new): JsonBody<NewLink>,
) -> Result<impl IntoResponse, WriteError> {
    let app = &caller.app;
    let link = Link {
        url: caller.target(&new.url)?,
        code: new.alias.map(validate::alias).transpose()?.unwrap_or_default(),
        expires_at: new.expires_in.map(|seconds| time::now() + 1_000 * i64::from(seconds.get())),
        permanent: new.permanent,
        forward_query: new.forward_query.unwrap_or(true),
        by_team: caller.is_team,
        ..Link::default()
    };

    if !caller.is_team {
        app.retention.admit_public_link()?;
    }

    let commit = idempotency::commit_for(&headers);
    let Some(link) = app.links.create(link, codes::LENGTH, commit).await? else {
        let detail = "This alias is taken.";
        return Err(Problem::new(StatusCode::CONFLICT, "shortener:alias-taken", detail).into());
    };

    if !caller.is_team {
        app.retention.count_public_link();
    }

    let short_url = caller.short_url(&link);
    let body =
        Json(json!({ "code": link.code, "short_url": short_url, "created_at": link.created_at }));
    Ok((StatusCode::CREATED, [(LOCATION, short_url)], body))
}

async fn admit(caller: Caller, request: Request) -> Result<Request> {
    caller.admit().map(|()| request)
}

/// Applies `--limit` to each anonymous client.
fn rate_limit(limits: &[Limit]) -> Result<RateLimitLayer, Error> {
    let (first, others) = limits.split_first().ok_or("expected at least one --limit")?;
    let anonymous = others.iter().copied().fold(Plan::new("default", *first), Plan::and);
    let limiter = RateLimiter::builder(anonymous).plan(Plan::new("team", Limit::Unlimited));

    let layer = RateLimitLayer::by_key(limiter.build()?, owner);
    Ok(layer.plan(|request| request.extensions.get::<Caller>()?.is_team.then_some("team")))
}

/// Returns the `owner` of the [`Caller`] that [`admit`] has left in the request's extensions.
pub(super) fn owner(request: &Parts) -> Option<Cow<'_, str>> {
    Some(request.extensions.get::<Caller>()?.owner.as_str().into())
}
