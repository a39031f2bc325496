//! Receives bodies: a whole file from a client that knows nothing about chunks, or a small body at once.

use std::mem;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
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
    let _slot = tree.app.limits.uploads.acquire(&tree.owner).await?;
    let mut upload =
        Upload { tree, buffer: Vec::new(), running: JoinSet::new(), stored: Vec::new() };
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
    buffer: Vec<u8>,
    /// The chunks that are being stored, and the finished ones, each with its position.
    running: JoinSet<Result<(usize, Hash)>>,
    stored: Vec<(usize, Hash)>,
}

impl Upload<'_> {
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
        self.wait_until_running(0).await?;
        self.stored.sort_by_key(|(position, _)| *position);
        Ok(self.stored.into_iter().map(|(_, hash)| hash).collect())
    }

    /// Begins to store the first chunk of the buffer.
    async fn cut(&mut self) -> Result<()> {
        let position = self.stored.len() + self.running.len();
        check_count(position + 1)?;
        self.wait_until_running(PARALLEL - 1).await?;
        let buffer = mem::take(&mut self.buffer);
        let (chunk, rest) = spawn_blocking(|| split(buffer)).await?;
        self.buffer = rest;
        let tree = self.tree.clone();
        self.running.spawn(async move {
            let hash = Hash::of_chunk(chunk.clone()).await?;
            chunks::store(&tree, hash.clone(), chunk).await?;
            Ok((position, hash))
        });
        Ok(())
    }

    async fn wait_until_running(&mut self, most: usize) -> Result<()> {
        while self.running.len() > most
            && let Some(stored) = self.running.join_next().await
        {
            self.stored.push(stored??);
        }
        Ok(())
    }
}

/// Returns the first chunk, and a buffer with the rest.
fn split(mut buffer: Vec<u8>) -> (Bytes, Vec<u8>) {
    let end = first_chunk(&buffer);
    let mut rest = Vec::with_capacity(buffer.len());
    rest.extend_from_slice(&buffer[end..]);
    buffer.truncate(end);
    (buffer.into(), rest)
}
