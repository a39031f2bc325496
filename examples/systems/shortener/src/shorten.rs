//! `POST /shorten`: creates a link.

use std::num::NonZero;

use axum::Json;
use axum::extract::Request;
use axum::response::IntoResponse;
use common::time::now;
use common::{JsonBody, Problem};
use http::StatusCode;
use http::header::LOCATION;
use serde::Deserialize;
use serde_json::json;

use crate::app::Context;
use crate::link::Link;
use crate::{check, codes};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NewLink {
    url: String,
    alias: Option<String>,
    /// Seconds.
    expires_in: Option<NonZero<u32>>,
    #[serde(default)]
    permanent: bool,
}

/// Refuses strangers if the service is private.
pub(crate) async fn admit(context: Context, request: Request) -> Result<Request, Problem> {
    context.admit().map(|()| request)
}

pub(crate) async fn shorten(
    context: Context,
    JsonBody(new): JsonBody<NewLink>,
) -> Result<impl IntoResponse, Problem> {
    let link = Link {
        url: context.target(&new.url)?,
        code: new.alias.map(check::alias).transpose()?.unwrap_or_default(),
        expires_at: new.expires_in.map(|seconds| now() + 1_000 * i64::from(seconds.get())),
        permanent: new.permanent,
        forward_query: true,
        by_team: context.has_key,
        ..Link::default()
    };
    let Some(link) = context.app.links.create(link, codes::LENGTH).await? else {
        let detail = "This alias is taken.";
        return Err(Problem::new(StatusCode::CONFLICT, "shortener:alias-taken", detail));
    };
    let short_url = context.short_url(&link);
    let answer = Json(json!({ "code": link.code, "short_url": short_url }));
    Ok((StatusCode::CREATED, [(LOCATION, short_url)], answer))
}
