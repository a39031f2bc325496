//! Sends a version of a file, or a range of it.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use common::objects::Download;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::header::{CONTENT_DISPOSITION, IF_MATCH, IF_UNMODIFIED_SINCE};
use http::{HeaderMap, Method};
use voussoir::tower::{PermitBody, RequestPermit};

use crate::chunks;
use crate::error::{Error, Result};
use crate::path::encode;
use crate::tables::contents::{self, Part};
use crate::tables::entry::Entry;
use crate::tree::Tree;

/// The number of chunks that are read and checked at the same time. Visitors of links get one, so that many
/// more of them fit into the memory.
const PARALLEL: usize = 3;

pub(crate) async fn respond(
    tree: &Tree,
    file: Entry,
    method: &Method,
    headers: &HeaderMap,
) -> Result<Response> {
    if file.is_folder() {
        return Err(Error::IsAFolder(format!("{}/", file.path.as_str())));
    }
    if is_newer_than_expected(&file, headers) {
        return Err(Error::Changed);
    }
    let name = file.path.name();
    let media_type = mime_guess::from_path(name).first_raw().unwrap_or_default();
    let download =
        Download::new(headers, file.size.cast_unsigned(), media_type, Some(&file.content));
    let range = download.range();
    let response = download.response(if method == Method::HEAD || range.is_empty() {
        Body::empty()
    } else {
        body(tree, file.content, range).await?
    });
    let disposition = response.headers()[CONTENT_DISPOSITION].to_str().unwrap_or("attachment");
    let disposition = format!("{disposition}; filename*=UTF-8''{}", encode(name));
    Ok(([(CONTENT_DISPOSITION, disposition)], response).into_response())
}

/// Compares `If-Unmodified-Since` with the time that listings show, in whole seconds. `If-Match` takes precedence.
fn is_newer_than_expected(file: &Entry, headers: &HeaderMap) -> bool {
    let date = headers.get(IF_UNMODIFIED_SINCE).filter(|_| !headers.contains_key(IF_MATCH));
    let date = date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok());
    date.is_some_and(|date| file.modified_time() >= date + Duration::from_secs(1))
}

/// Reads the first chunk at once, so that its error becomes the response. A later error ends the connection
/// before the announced length.
async fn body(tree: &Tree, content: String, range: Range<u64>) -> Result<Body> {
    let app = Arc::clone(&tree.app);
    let permit = RequestPermit::from(tree.permit(&app.limits.downloads).await?);
    let permit_of_tasks = permit.clone();
    let pieces = parts(tree.clone(), content, range.clone()).map_ok(move |part| {
        let app = Arc::clone(&app);
        let range = range.clone();
        let permit = permit_of_tasks.clone();
        // A task goes on while the connection sends the chunk before it.
        let piece = tokio::spawn(async move {
            let _permit = permit;
            Ok(overlap(&chunks::load(&app, &part).await?, &part, &range))
        });
        async { piece.await? }
    });
    let mut pieces = pieces.try_buffered(if tree.is_visitor { 1 } else { PARALLEL }).boxed();
    let first = pieces.try_next().await?;

    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(pieces));
    Ok(Body::new(PermitBody::new(body, permit).until_sent()))
}

/// Returns the parts that overlap a range, without a gap.
fn parts(tree: Tree, content: String, range: Range<u64>) -> impl Stream<Item = Result<Part>> {
    let start = (tree, content, range, Vec::<Part>::new().into_iter());
    stream::try_unfold(start, async |(tree, content, mut range, mut page)| {
        if range.is_empty() {
            return Ok(None);
        }
        if page.len() == 0 {
            page = contents::parts(tree.store(), &tree.owner, &content, range.start)
                .await?
                .into_iter();
        }
        // The version may have been purged meanwhile.
        let part =
            page.next().filter(|part| part.range.contains(&range.start)).ok_or(Error::NotFound)?;
        range.start = part.range.end;
        Ok(Some((part, (tree, content, range, page))))
    })
}

fn overlap(chunk: &Bytes, part: &Part, range: &Range<u64>) -> Bytes {
    let within =
        |offset: u64| (offset.clamp(part.range.start, part.range.end) - part.range.start) as usize;
    chunk.slice(within(range.start)..within(range.end))
}
