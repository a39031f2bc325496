//! Pictures, videos, and voice notes. They travel over HTTP, so that they do not delay messages.

use axum::Json;
use axum::body::{Body, HttpBody};
use axum::extract::Path;
use axum::response::IntoResponse;
use common::Problem;
use common::accounts::{Account, random_token};
use common::objects::{Layout, ObjectError, is_hex, safe_headers};
use common::problem::{busy, invalid, within_limit};
use common::quota::QuotaError;
use futures_util::StreamExt;
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};
use serde_json::json;

use crate::app::Shared;
use crate::id::Id;
use crate::tables::attachments::{self, Upload};

pub(crate) const MAX_BODY: u64 = 25 << 20;

pub(crate) const LAYOUT: Layout = Layout {
    system: "chat",
    is_own: |parts| matches!(parts, ["attachments", token] if is_hex(token, 32)),
};

pub(crate) async fn upload(
    app: Shared,
    account: Account,
    Path(id): Path<Id>,
    headers: HeaderMap,
    body: Body,
) -> Result<impl IntoResponse, Problem> {
    app.authorize(&account, &id).await?;
    let kind = media_type(&headers)
        .ok_or_else(|| invalid("Content-Type", "a picture (not SVG), a video, or sound"))?;
    let uploads = app.limits.running_uploads.for_key(&account.name);
    let _permit = uploads.try_acquire().map_err(|error| busy("uploads", error))?;
    within_limit(app.limits.uploads.check(&account.name), "uploads")?;
    let announced = body.size_hint().lower().min(MAX_BODY);
    app.quota.check(app.store.db(), &account.name, announced).await?;

    let content = body.into_data_stream();
    let content = content.map(|part| part.map_err(|_| invalid("body", "a complete upload")));
    let attachment = random_token();
    let size = app.objects.put_stream(&object(&attachment), content).await?;

    let upload =
        Upload { id: &attachment, conversation: &id, owner: &account.name, kind: &kind, size };
    let added = attachments::add(app.store.db(), app.quota, upload).await;
    // After any other error, the row may exist.
    if let Err(QuotaError::Exceeded { .. }) = added
        && let Err(error) = app.objects.delete(&object(&attachment)).await
    {
        tracing::warn!(%error, attachment, "cannot delete an upload that exceeds the quota");
    }
    added?;

    Ok((StatusCode::CREATED, Json(json!({ "id": attachment }))))
}

pub(crate) async fn download(
    app: Shared,
    account: Account,
    Path((id, attachment)): Path<(Id, String)>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Problem> {
    app.authorize(&account, &id).await?;
    let kind = attachments::content_type(&app.store, &id, &attachment).await?;
    let kind = kind.ok_or_else(|| ObjectError::NotFound(attachment.clone()))?;
    let response = app.objects.respond(&object(&attachment), &kind, &headers).await?;
    // A cache in front of the server must not answer for people who are not members.
    Ok(([(CACHE_CONTROL, "private, no-cache")], response))
}

/// Returns the type of an upload if browsers can show it safely.
fn media_type(request: &HeaderMap) -> Option<String> {
    let safe = safe_headers(request.get(CONTENT_TYPE)?.to_str().ok()?);
    let kind = safe.get(CONTENT_TYPE)?.to_str().ok()?;
    (safe.get(CONTENT_DISPOSITION)? == "inline" && kind.len() <= 100).then(|| kind.to_owned())
}

fn object(attachment: &str) -> String {
    format!("attachments/{attachment}")
}
