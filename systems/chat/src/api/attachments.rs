//! The routes for attachments. Members upload and download them, and owners list and delete them.

use axum::Json;
use axum::body::{Body, HttpBody};
use axum::extract::{Path, Query};
use axum::response::IntoResponse;
use common::media::without_metadata;
use common::objects::safe_headers;
use common::problem::{busy, invalid, within_limit};
use futures_util::TryStreamExt;
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};
use serde_json::{Value, json};

use super::{Cursor, Shared, User, parse};
use crate::attachments::Upload;
use crate::db::attachments;
use crate::error::{Result, invalid_input};

pub(super) const MAX_BODY: u64 = 25 << 20;

pub(super) async fn upload(
    app: Shared,
    User(user): User,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<impl IntoResponse> {
    let conversation = parse(id)?;
    app.memberships.check_writer(&conversation, &user).await?;
    let media_type = media_type(&headers)
        .ok_or_else(|| invalid_input("Only pictures (not SVG), videos, and audio can be sent."))?;

    let running = app.limits.running_uploads.for_key(&user);
    let _permit = running.try_acquire().map_err(|error| busy("uploads", error))?;
    within_limit(app.limits.uploads.check(&user), "uploads")?;

    let announced = body.size_hint().lower().min(MAX_BODY);
    let content = body.into_data_stream().map_err(|_| invalid("body", "a complete upload"));
    let content = without_metadata(&media_type, content);
    let upload = Upload { owner: &user, conversation, media_type: media_type.clone(), announced };
    let id = app.attachments.add(upload, content).await?;

    Ok((StatusCode::CREATED, Json(json!({ "id": id }))))
}

pub(super) async fn download(
    app: Shared,
    User(user): User,
    Path((id, attachment)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<impl IntoResponse> {
    let conversation = parse(id)?;
    app.memberships.check(&conversation, &user).await?;

    let response =
        app.attachments.respond(&conversation, parse(attachment)?, &user, &headers).await?;
    // Forbid shared caching, or a proxy could serve the attachment to users who are not members.
    Ok(([(CACHE_CONTROL, "private, no-cache")], response))
}

pub(super) async fn list(
    app: Shared,
    User(user): User,
    cursor: Query<Cursor>,
) -> Result<Json<Value>> {
    let page = attachments::list(&app.db, &user, cursor.parse()?.as_ref()).await?;
    let bytes = app.attachments.quota.used(&app.db, user.as_str()).await?;
    Ok(Json(json!({ "used": bytes, "quota": app.options.quota, "attachments": page })))
}

/// Deletes one of the user's own attachments. This does not check membership, so that users can
/// also free the space of uploads to groups that they have left.
pub(super) async fn delete(
    app: Shared,
    User(user): User,
    Path(attachment): Path<String>,
) -> Result<StatusCode> {
    app.attachments.delete(&user, &parse(attachment)?).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Returns an upload's media type if browsers can safely display that type, and `None` otherwise.
fn media_type(request: &HeaderMap) -> Option<String> {
    let safe = safe_headers(request.get(CONTENT_TYPE)?.to_str().ok()?);
    let media_type = safe.get(CONTENT_TYPE)?.to_str().ok()?;

    let is_shown = safe.get(CONTENT_DISPOSITION)? == "inline";
    (is_shown && media_type.len() <= 100).then(|| media_type.to_owned())
}
