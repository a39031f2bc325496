//! Uploads and downloads of images and videos.

use std::pin::pin;
use std::sync::Arc;

use axum::Json;
use axum::body::Bytes;
use axum::extract::Request;
use axum::response::IntoResponse;
use common::media::{Format, SIGNATURE_LENGTH, without_metadata};
use common::routes::{Routes, get, post, put};
use futures_util::{StreamExt, stream};
use http::{HeaderMap, header::CACHE_CONTROL};

use super::access::{Access, Me, Viewer};
use super::entities::attachment;
use super::multipart::{Field, Form};
use super::params::{Params, Segment};
use super::{Answer, Shared};
use crate::app::App;
use crate::db;
use crate::error::{FeedError, Result};
use crate::media::{Media, MediaId};
use crate::user::UserId;

pub(super) const MAX_UPLOAD: u64 = 40 << 20;

const MAX_DESCRIPTION: usize = 1500;

/// An upload counts as this many ordinary write requests against the rate limit.
const UPLOAD_COST: u32 = 10;

pub(super) fn routes(access: &Access) -> Routes<Arc<App>> {
    // Allow 8 KiB on top of the file for the description and the multipart headers.
    let upload = post(upload).transfer().max_body(MAX_UPLOAD + 8192);
    let upload = access.write_n("write:media", UPLOAD_COST, upload);
    let show = access.read("write:media", get(show));

    Routes::new()
        .route("/api/v1/media", upload.clone())
        .route("/api/v2/media", upload)
        .route("/api/v1/media/{id}", [show, access.write("write:media", put(describe))])
        .route("/media/{name}", get(download).transfer())
}

async fn upload(viewer: Viewer, Me(me): Me, request: Request) -> Answer {
    let _permit = viewer.app.media.admit(me)?;
    let mut params = Params::from_query(request.uri().query())?;
    let mut form = Form::new(request).await?;

    let file = next_file(&viewer.app, me, &mut form, &mut params).await?;
    let id = file.id;
    let answer = async {
        while let Some(field) = form.next_field().await? {
            read_other(field, &mut params).await?;
        }
        save(&viewer, file, &params).await
    };

    let answer = answer.await;
    if answer.is_err() {
        viewer.app.media.abandon(id).await?;
    }
    answer
}

/// Reads a form up to and including its `file` field, and stores the file.
async fn next_file(
    app: &App,
    owner: UserId,
    form: &mut Form,
    params: &mut Params,
) -> Result<Media> {
    while let Some(field) = form.next_field().await? {
        if field.name() == "file" {
            return store(app, owner, field).await;
        }
        read_other(field, params).await?;
    }
    Err(unknown_type())
}

async fn read_other(mut field: Field<'_>, params: &mut Params) -> Result<()> {
    match field.name() {
        "file" => Err(FeedError::invalid("file", "only one")),
        "description" => {
            // A character takes at most four bytes, so this reads enough to detect a description
            // that is too long.
            let text = field.read(4 * MAX_DESCRIPTION + 1).await?;
            params.add("description", &String::from_utf8_lossy(&text))?;
            params.text("description", MAX_DESCRIPTION).map(drop)
        }
        _ => field.skip().await,
    }
}

/// Stores an uploaded file, and detects its media type from its first bytes. We ignore the declared
/// type, because the Mastodon client `toot` sends none, and an attacker would send a false one.
async fn store(app: &App, owner: UserId, mut file: Field<'_>) -> Result<Media> {
    let start = file.read(SIGNATURE_LENGTH).await?;
    let content_type = Format::detect(&start).ok_or_else(unknown_type)?.media_type();

    let content = stream::iter([Ok(Bytes::from(start))]).chain(file.into_stream());
    let content = without_metadata(content_type, content);
    app.media.store(owner, content_type, pin!(content)).await
}

pub(super) fn accepted_types() -> Vec<&'static str> {
    Format::ALL.map(Format::media_type).into()
}

async fn show(viewer: Viewer, Me(me): Me, Segment(id): Segment<MediaId>) -> Answer {
    let media = db::media::waiting(&viewer.app.db, id, me).await?;
    Ok(Json(attachment(&viewer.origin, &media.ok_or(FeedError::NotFound("upload"))?)))
}

async fn describe(
    viewer: Viewer,
    Me(me): Me,
    Segment(id): Segment<MediaId>,
    params: Params,
) -> Answer {
    let media = db::media::waiting(&viewer.app.db, id, me).await?;
    save(&viewer, media.ok_or(FeedError::NotFound("upload"))?, &params).await
}

async fn save(viewer: &Viewer, mut media: Media, params: &Params) -> Answer {
    if params.contains("description") {
        params.text("description", MAX_DESCRIPTION)?.clone_into(&mut media.description);
    }

    if !db::media::save(&viewer.app.db, &media).await? {
        return Err(FeedError::NotFound("upload"));
    }
    Ok(Json(attachment(&viewer.origin, &media)))
}

/// Serves an uploaded file. This requires no token, because clients do not send one when they fetch
/// media. Instead, the file's random name keeps others from guessing its URL.
async fn download(
    app: Shared,
    Segment(name): Segment<String>,
    headers: HeaderMap,
) -> Result<impl IntoResponse> {
    let response = app.media.respond(name, &headers).await?;
    Ok(([(CACHE_CONTROL, "private, max-age=86400, immutable")], response))
}

fn unknown_type() -> FeedError {
    let types = accepted_types().join(", ");
    FeedError::Invalid(format!("Only pictures and videos of these types can be attached: {types}."))
}
