//! Receives bodies: a whole file from a client that knows nothing about chunks, or a small body at once.

use std::collections::BTreeMap;
use std::mem;

use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use tokio::task::{JoinSet, spawn_blocking};

use crate::chunks;
use crate::cutting::{MAX_CHUNK, check_count, first_chunk};
use crate::error::{Error, Result};
use crate::hash::Hash;
use crate::tree::Tree;

/// The number of chunks that are hashed and written while the next one arrives.
const PARALLEL: usize = 3;

/// Stores the chunks of a body, and returns their list. Fails unless the body is complete.
pub(crate) async fn receive(tree: &Tree, body: Body, announced: Option<u64>) -> Result<Vec<Hash>> {
    // Otherwise, the chunks of a hopeless upload would block the quota for a day.
    let quota = tree.app.terms.quota;
    if announced.unwrap_or(body.size_hint().lower()) > quota.cast_unsigned() {
        return Err(Error::Quota(quota));
    }
    let _permit = tree.permit(&tree.app.limits.uploads).await?;
    let mut upload = Upload::new(tree);
    let (mut body, mut size) = (body.into_data_stream(), 0);
    while let Some(bytes) = body.next().await {
        let bytes = bytes.map_err(|_| incomplete())?;
        size += bytes.len() as u64;
        upload.add(&bytes).await?;
    }
    if announced.is_some_and(|announced| announced != size) {
        return Err(incomplete());
    }
    upload.finish().await
}

/// Returns a body of at most `limit` bytes. It is copied, because a body can arrive in millions of tiny frames.
pub(crate) async fn read_all(body: Body, limit: usize) -> Result<Bytes> {
    let (mut body, mut all) = (body.into_data_stream(), Vec::new());
    while let Some(bytes) = body.next().await {
        let bytes = bytes.map_err(|_| incomplete())?;
        if all.len() + bytes.len() > limit {
            return Err(Error::TooLarge { field: "body", limit, unit: "bytes" });
        }
        all.extend_from_slice(&bytes);
    }
    Ok(all.into())
}

fn incomplete() -> Error {
    Error::invalid("body", "all bytes that were announced")
}

struct Upload<'t> {
    tree: &'t Tree,
    buffer: BytesMut,
    running: JoinSet<Result<Stored>>,
    /// The hashes of the stored chunks by their position.
    hashes: BTreeMap<usize, Hash>,
}

struct Stored {
    position: usize,
    hash: Hash,
    chunk: Bytes,
}

impl<'t> Upload<'t> {
    fn new(tree: &'t Tree) -> Self {
        Self { tree, buffer: BytesMut::new(), running: JoinSet::new(), hashes: BTreeMap::new() }
    }

    async fn add(&mut self, mut bytes: &[u8]) -> Result<()> {
        while let Some(fitting) = bytes.split_off(..MAX_CHUNK - self.buffer.len()) {
            self.buffer.extend_from_slice(fitting);
            self.cut().await?;
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    async fn finish(mut self) -> Result<Vec<Hash>> {
        while !self.buffer.is_empty() {
            self.cut().await?;
        }
        while self.join_next().await?.is_some() {}
        Ok(self.hashes.into_values().collect())
    }

    /// Begins to store the first chunk of the buffer, and moves the rest to the next buffer.
    async fn cut(&mut self) -> Result<()> {
        let position = self.hashes.len() + self.running.len();
        check_count(position + 1)?;
        let full = mem::take(&mut self.buffer);
        let (end, mut full) = spawn_blocking(|| (first_chunk(&full), full)).await?;
        // Buffers are used again. New ones would be spread over the arenas of the allocator, which keep them.
        let used = if self.running.len() < PARALLEL { None } else { self.join_next().await? };
        self.buffer = used.and_then(|chunk| chunk.try_into_mut().ok()).unwrap_or_default();
        self.buffer.clear();
        self.buffer.reserve(full.len());
        self.buffer.extend_from_slice(&full[end..]);
        full.truncate(end);

        let (tree, chunk) = (self.tree.clone(), full.freeze());
        self.running.spawn(async move {
            let hash = Hash::of_chunk(chunk.clone()).await?;
            chunks::store(&tree, hash.clone(), chunk.clone()).await?;
            Ok(Stored { position, hash, chunk })
        });
        Ok(())
    }

    /// Waits until one of the running chunks is stored, and returns it.
    async fn join_next(&mut self) -> Result<Option<Bytes>> {
        let Some(stored) = self.running.join_next().await else { return Ok(None) };
        let Stored { position, hash, chunk } = stored??;
        self.hashes.insert(position, hash);
        Ok(Some(chunk))
    }
}
