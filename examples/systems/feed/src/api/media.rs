//! Uploads and downloads of pictures and videos.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use axum::Json;
use axum::body::Bytes;
use axum::extract::multipart::Field;
use axum::extract::{DefaultBodyLimit, Path, Request};
use axum::response::IntoResponse;
use common::accounts::random_token;
use common::routes::{Routes, get, post, put};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, header::CACHE_CONTROL};

use super::caller::Caller;
use super::entities::{Answer, attachment};
use super::form::{Backlog, MAX_UPLOAD, read_start};
use super::params::{Params, check_text};
use crate::app::{App, Shared};
use crate::error::{FeedError, Result};
use crate::tables::{Media, media::reserve};

const MAX_DESCRIPTION: usize = 1500;

/// The accepted types, each with the position and the bytes that mark it. The first match counts.
pub(super) const TYPES: [(&str, usize, &[u8]); 9] = [
    ("image/png", 0, b"\x89PNG\r\n\x1a\n"),
    ("image/jpeg", 0, b"\xff\xd8\xff"),
    ("image/gif", 0, b"GIF8"),
    ("image/webp", 8, b"WEBP"),
    ("image/avif", 4, b"ftypavi"),
    ("image/heic", 4, b"ftyphei"),
    ("video/quicktime", 4, b"ftypqt"),
    ("video/mp4", 4, b"ftyp"),
    ("video/webm", 0, b"\x1a\x45\xdf\xa3"),
];

pub(super) fn routes() -> Routes<Arc<App>> {
    // With room for the description and the headers of the parts.
    let max = MAX_UPLOAD + 8192;
    let upload = post(upload).transfer().max_body(max as u64).layer(DefaultBodyLimit::max(max));
    Routes::new()
        .route("/api/v1/media", upload.clone())
        .route("/api/v2/media", upload)
        .route("/api/v1/media/{id}", [get(show), put(describe)])
        .route("/media/{name}", get(download).transfer())
}

async fn upload(caller: Caller, request: Request) -> Answer {
    let app = &caller.app;
    // Each upload needs memory.
    let _permit = app.uploads.for_key(&caller.id).try_acquire()?;
    // `Caller` has counted the first of ten.
    app.count_changes(caller.id, 9)?;

    let backlog = Backlog::default();
    let mut form = backlog.clone().watch(request).await?;
    let (mut media, mut description) = (None, String::new());
    while let Some(mut field) = form.next_field().await? {
        match field.name() {
            Some("file") if media.is_some() => return Err(FeedError::invalid("file", "only one")),
            Some("file") => media = Some(store(&caller, field, &backlog).await?),
            Some("description") => {
                let text = read_start(&mut field, 4 * MAX_DESCRIPTION + 1).await?;
                description = String::from_utf8_lossy(&text).into_owned();
                check_text("description", &description, MAX_DESCRIPTION)?;
            }
            _ => {}
        }
    }
    let media = Media { description, ..media.ok_or_else(unknown_type)? };
    app.tables.save_upload(&media).await?;
    Ok(Json(attachment(&caller.origin, &media)))
}

/// Takes the type from the content. `toot` names no type, and an attacker names a wrong one.
async fn store(caller: &Caller, mut file: Field<'_>, backlog: &Backlog) -> Result<Media> {
    let start = read_start(&mut file, 12).await?;
    let known = TYPES.iter().find(|(_, at, mark)| start.get(*at..at + mark.len()) == Some(mark));
    let content_type = known.ok_or_else(unknown_type)?.0.to_owned();
    let (id, name) = (caller.app.ids.next().await?, random_token());
    caller.app.tables.begin_upload(id, caller.id, &name).await?;

    let size = AtomicUsize::new(0);
    let content = stream::iter([Ok(Bytes::from(start))]).chain(file).inspect_ok(|piece| {
        backlog.clear();
        size.fetch_add(piece.len(), Relaxed);
    });
    // As the end of the stream, so that no file is stored before it counts, even if the client leaves.
    let count = stream::once(async {
        let (owner, quota) = (caller.id, caller.app.quota);
        let size = size.load(Relaxed).try_into().unwrap_or(u32::MAX);
        caller.app.write(move |write| Box::pin(reserve(write, id, owner, size, quota))).await?;
        Ok::<_, FeedError>(Bytes::new())
    });
    caller.app.objects.put_stream(&name, content.err_into::<FeedError>().chain(count)).await?;
    Ok(Media { id, name, content_type, description: String::new() })
}

async fn show(caller: Caller, Path(id): Path<i64>) -> Answer {
    let media = caller.app.tables.unused_upload(id, caller.id).await?;
    Ok(Json(attachment(&caller.origin, &media)))
}

async fn describe(caller: Caller, Path(id): Path<i64>, params: Params) -> Answer {
    let mut media = caller.app.tables.unused_upload(id, caller.id).await?;
    if params.0.iter().any(|(name, _)| name == "description") {
        params.text("description", MAX_DESCRIPTION)?.clone_into(&mut media.description);
        caller.app.tables.save_upload(&media).await?;
    }
    Ok(Json(attachment(&caller.origin, &media)))
}

/// Needs no token, because clients send none for media. Nobody can guess the name.
async fn download(
    app: Shared,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<impl IntoResponse> {
    let media = app.tables.media_named(check_text("name", &name, 32)?).await?;
    let media = media.ok_or(FeedError::NotFound("file"))?;
    let response = app.objects.respond(&media.name, &media.content_type, &headers).await?;
    Ok(([(CACHE_CONTROL, "private, max-age=86400, immutable")], response))
}

fn unknown_type() -> FeedError {
    FeedError::invalid("file", format!("one of {}", TYPES.map(|(name, ..)| name).join(", ")))
}
