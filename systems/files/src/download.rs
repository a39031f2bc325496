//! Reads a range of a file. Only the chunks of that range are read, and each is checked against its
//! hash.

use std::ops::Range;
use std::vec::IntoIter;

use axum::body::Body;
use bytes::Bytes;
use common::Objects;
use common::objects::ObjectError;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use voussoir::tower::{PermitBody, RequestPermit};

use crate::db;
use crate::db::chunks::Chunk;
use crate::db::parts::Part;
use crate::error::{Error, Result};
use crate::hash::Hash;
use crate::ids::ContentId;
use crate::tree::Tree;

/// The number of chunks that a download reads and verifies concurrently. Downloads through share
/// links read only one chunk at a time, so that many more such downloads fit into memory.
const READ_AHEAD: usize = 3;

/// Returns a response body that streams the bytes in `range` of a file's content.
///
/// The first chunk is read right away, so that an error there can still become an error response.
/// After a later error, the connection ends before the announced length is reached.
pub(crate) async fn body(tree: &Tree, content: ContentId, range: Range<u64>) -> Result<Body> {
    let permit = RequestPermit::from(tree.permit(&tree.app.limits.downloads).await?);
    let read_ahead = if tree.is_visitor() { 1 } else { READ_AHEAD };

    let parts = parts(tree.clone(), content, range.clone());
    let start_reading = {
        let tree = tree.clone();
        let permit = permit.clone();
        move |part| {
            // Spawn a task, so that the read continues while the connection is busy sending the
            // previous chunk.
            let read = read_part(tree.clone(), part, range.clone(), permit.clone());
            let task = tokio::spawn(tree.on_behalf(read));
            async { task.await? }
        }
    };
    let mut pieces = parts.map_ok(start_reading).try_buffered(read_ahead).boxed();
    let first = pieces.try_next().await?;

    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(pieces));
    Ok(Body::new(PermitBody::new(body, permit).until_sent()))
}

/// Streams the parts that overlap `range` in order, and fails if one is missing.
fn parts(tree: Tree, content: ContentId, range: Range<u64>) -> impl Stream<Item = Result<Part>> {
    let start = (tree, content, range, IntoIter::<Part>::default());
    stream::try_unfold(start, async |(tree, content, mut range, mut page)| {
        if range.is_empty() {
            return Ok(None);
        }
        if page.len() == 0 {
            let read = db::parts::page(&tree.app.db, &tree.owner, &content, &range);
            page = tree.on_behalf(read).await?.into_iter();
        }

        // A part can be missing if this version of the file was purged during the download. Fail in
        // that case, instead of leaving a gap.
        let part = page.next().filter(|part| part.range.contains(&range.start));
        let part = part.ok_or(Error::NotFound)?;
        range.start = part.range.end;
        Ok(Some((part, (tree, content, range, page))))
    })
}

/// Reads the chunk of `part`, and returns the bytes that lie within `range`. The range is relative
/// to the whole file.
async fn read_part(
    tree: Tree,
    part: Part,
    range: Range<u64>,
    _permit: RequestPermit,
) -> Result<Bytes> {
    let Range { start, end } = part.range;
    let within = |offset: u64| (offset.clamp(start, end) - start) as usize;

    let bytes = match part.chunk.object.clone() {
        None => read_or_mark(&tree, &part.chunk).await?,
        Some(object) => {
            let load = |_| {
                let tree = tree.clone();
                async move { read_or_mark(&tree, &part.chunk).await }
            };
            let loaded = tree.app.cache.get_or_load_async(&object, load).await;
            loaded.map_err(|error| error.into_loader_error(Error::unavailable))?
        }
    };
    Ok(bytes.slice(within(range.start)..within(range.end)))
}

/// Reads a chunk. If it is damaged, marks it as such, so that the next upload of that chunk
/// replaces it.
async fn read_or_mark(tree: &Tree, chunk: &Chunk) -> Result<Bytes> {
    let bytes = read(&tree.app.objects, chunk).await;
    if matches!(bytes, Err(Error::Damaged)) {
        tracing::error!(
            owner = %tree.owner,
            hash = %chunk.hash,
            "a chunk is damaged or missing: run --verify"
        );
        db::chunks::set_damaged(&tree.app.db, &tree.owner, chunk, true).await?;
    }
    bytes
}

/// Reads a chunk, and checks its hash.
pub(crate) async fn read(objects: &Objects, chunk: &Chunk) -> Result<Bytes> {
    let bytes = match &chunk.object {
        None => chunk.inline.clone().unwrap_or_default().into(),
        Some(object) => match objects.get(&object.0).await {
            Err(ObjectError::NotFound(_)) => return Err(Error::Damaged),
            bytes => bytes?,
        },
    };
    if Hash::of(bytes.clone()).await? == chunk.hash { Ok(bytes) } else { Err(Error::Damaged) }
}
