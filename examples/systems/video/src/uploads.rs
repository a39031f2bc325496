//! Resumable uploads: [tus 1.0](https://tus.io/protocols/resumable-upload), with creation and termination.
//!
//! A request is cut into parts. Each part is an object and then a row, so any node can continue after it.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, Request};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::{Bytes, BytesMut};
use common::accounts::Account;
use common::problem::{busy, invalid};
use common::routes::{Route, Routes, delete, head, options, patch, post};
use common::{Problem, origin};
use futures_util::StreamExt;
use http::{HeaderMap, HeaderValue, Method, StatusCode};

use crate::app::{App, Shared};
use crate::id::Id;
use crate::problems::{conflict, line, too_large, unknown};
use crate::tables::uploads::{self, Creation, MAX_UNFINISHED, Upload};
use crate::videos;

const VERSION: &str = "1.0.0";
const CONTENT_TYPE: &str = "application/offset+octet-stream";
const PART: usize = 8 << 20;
const MAX_TITLE: usize = 255;
const MAX_METADATA: usize = 4096;

/// Keeps a client from filling the database with tiny parts. Whole parts are always accepted.
const MAX_PARTS: i64 = 20_000;

type Answer = Result<Response, Problem>;

pub(crate) fn routes() -> Routes<Arc<App>> {
    // `Upload-Length` bounds the body.
    let upload = |route: Route<_>| route.transfer().max_body(u64::MAX);
    Routes::new()
        .route("/uploads", [post(create), options(describe)])
        .route("/uploads/{id}", [head(offset), delete(videos::remove)])
        .route("/uploads/{id}", [upload(patch(append)), upload(post(overridden))])
        .route_layer(from_fn(check_version))
}

async fn check_version(request: Request, next: Next) -> impl IntoResponse {
    let is_known = header(request.headers(), "tus-resumable") == VERSION;
    let mut response = if is_known || request.method() == Method::OPTIONS {
        next.run(request).await
    } else {
        let problem = invalid("Tus-Resumable", VERSION);
        Problem { status: StatusCode::PRECONDITION_FAILED, ..problem }.into_response()
    };
    response.headers_mut().insert("cache-control", HeaderValue::from_static("no-store"));
    ([("tus-resumable", VERSION), ("tus-version", VERSION)], response)
}

async fn describe(app: Shared) -> impl IntoResponse {
    let extensions = ("tus-extension", "creation,termination".to_owned());
    (StatusCode::NO_CONTENT, [extensions, ("tus-max-size", quota(&app).to_string())])
}

async fn create(app: Shared, account: Account, headers: HeaderMap) -> Answer {
    let metadata = header(&headers, "upload-metadata");
    let title = title(metadata)?;
    let upload = Upload {
        length: bytes(&headers, "Upload-Length", 1)?,
        metadata: metadata.to_owned(),
        origin: origin::own(&headers).ok_or_else(|| invalid("Host", "a name or an address"))?,
        ..Upload::default()
    };
    app.count_change(&account)?;
    match uploads::create(&app.store, account.name, title, upload, quota(&app)).await? {
        Creation::Created(id) => {
            Ok((StatusCode::CREATED, [("location", format!("/uploads/{id}"))]).into_response())
        }
        Creation::OverQuota { free } => Err(too_large(format!(
            "`Upload-Length` is too large: {free} bytes of your {} bytes are free.",
            app.options.quota
        ))),
        Creation::TooManyUnfinished => Err(conflict(format!(
            "You have {MAX_UNFINISHED} unfinished videos. Wait for them, or delete one."
        ))),
    }
}

async fn offset(app: Shared, account: Account, Path(id): Path<Id>) -> Answer {
    let Upload { length, received, metadata, .. } = own(&app, &account, &id).await?;
    let metadata = (!metadata.is_empty()).then_some([("upload-metadata", metadata)]);
    let sizes = [("upload-length", length.to_string()), ("upload-offset", received.to_string())];
    Ok((metadata, sizes, ()).into_response())
}

async fn append(app: Shared, account: Account, Path(id): Path<Id>, request: Request) -> Answer {
    let mut upload = own(&app, &account, &id).await?;
    let headers = request.headers();
    if header(headers, "content-type") != CONTENT_TYPE {
        let problem = invalid("Content-Type", CONTENT_TYPE);
        return Err(Problem { status: StatusCode::UNSUPPORTED_MEDIA_TYPE, ..problem });
    }
    if bytes(headers, "Upload-Offset", 0)? != upload.received {
        return Err(conflict(format!("Invalid `Upload-Offset`: expected {}.", upload.received)));
    }
    check_room(&upload, header(headers, "content-length").parse().unwrap_or(0))?;
    let uploads = app.uploads.for_key(&account.name);
    let _permit = uploads.try_acquire().map_err(|error| busy("uploads", error))?;
    receive(&app, &id, &mut upload, request.into_body()).await?;
    Ok((StatusCode::NO_CONTENT, [("upload-offset", upload.received.to_string())]).into_response())
}

/// Serves clients that can only send `POST`.
async fn overridden(app: Shared, account: Account, id: Path<Id>, request: Request) -> Answer {
    match header(request.headers(), "x-http-method-override") {
        "PATCH" => append(app, account, id, request).await,
        "DELETE" => Ok(videos::remove(app, account, id).await?.into_response()),
        _ => Err(invalid("X-HTTP-Method-Override", "PATCH or DELETE")),
    }
}

/// Stores a body in parts. If the connection breaks, the bytes that have arrived form the last part.
async fn receive(app: &App, id: &Id, upload: &mut Upload, body: Body) -> Result<(), Problem> {
    let (mut body, mut part) = (body.into_data_stream(), BytesMut::with_capacity(PART));
    while let Some(Ok(bytes)) = body.next().await {
        check_room(upload, part.len() + bytes.len())?;
        let mut rest = &bytes[..];
        while part.len() + rest.len() > PART {
            let (end, next) = rest.split_at(PART - part.len());
            part.extend_from_slice(end);
            store_part(app, id, upload, part.split().freeze()).await?;
            // Takes the buffer back. With a new one each time, the allocator keeps several for each thread.
            part.reserve(PART);
            rest = next;
        }
        part.extend_from_slice(rest);
    }
    if part.is_empty() { Ok(()) } else { store_part(app, id, upload, part.freeze()).await }
}

async fn store_part(app: &App, id: &Id, upload: &mut Upload, part: Bytes) -> Result<(), Problem> {
    let (start, end) =
        (upload.received, upload.received.saturating_add_unsigned(part.len() as u64));
    if upload.parts >= MAX_PARTS && part.len() < PART && end < upload.length {
        return Err(invalid("body", format!("at least {PART} bytes after {MAX_PARTS} parts")));
    }
    // Two requests can write at the same offset, so the offset is not enough for a name.
    let object = format!("{}/{start}-{}", id.original(), Id::random());
    app.objects.put(&object, part).await?;
    if !uploads::append(&app.store, id.clone(), object.clone(), start, end).await? {
        app.objects.delete(&object).await?;
        return Err(conflict("Another request has continued or deleted this upload."));
    }
    (upload.received, upload.parts) = (end, upload.parts + 1);
    Ok(())
}

fn check_room(upload: &Upload, bytes: usize) -> Result<(), Problem> {
    if upload.received.saturating_add_unsigned(bytes as u64) > upload.length {
        return Err(too_large(format!("The body ends after `Upload-Length`, {}.", upload.length)));
    }
    Ok(())
}

async fn own(app: &App, account: &Account, id: &Id) -> Result<Upload, Problem> {
    uploads::find(&app.store, id, &account.name).await?.ok_or_else(|| unknown("upload"))
}

fn quota(app: &App) -> i64 {
    app.options.quota.cast_signed()
}

/// Returns the value of `title` or `filename` in a list such as `filename Y2F0Lm1wNA==,private`.
fn title(metadata: &str) -> Result<String, Problem> {
    let malformed =
        || invalid("Upload-Metadata", format!("at most {MAX_METADATA} bytes of UTF-8 in Base64"));
    if metadata.len() > MAX_METADATA {
        return Err(malformed());
    }
    let find = |key| metadata.split(',').find_map(|pair| pair.trim().strip_prefix(key));
    let Some(value) = find("title ").or_else(|| find("filename ")) else {
        return Ok("Untitled".to_owned());
    };
    let title = BASE64_STANDARD.decode(value).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    Ok(line("title", &title.ok_or_else(malformed)?, MAX_TITLE)?.to_owned())
}

fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn bytes(headers: &HeaderMap, name: &str, min: i64) -> Result<i64, Problem> {
    let number = header(headers, name).parse().ok().filter(|&number| number >= min);
    number.ok_or_else(|| invalid(name, format!("a number of bytes from {min}")))
}
