//! An upload in three steps: ask which chunks are missing, send them in any order, and save their list. To resume,
//! a client begins again.

use std::collections::HashSet;

use axum::Json;
use axum::body::Body;
use axum::extract::Path;
use common::problem;
use http::StatusCode;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::files::require_unlocked;
use crate::chunks;
use crate::cutting::{MAX_CHUNK, check_count};
use crate::error::{Error, Result};
use crate::hash::Hash;
use crate::path::FilePath;
use crate::tables::entry::{Entry, check_time};
use crate::tables::write::Write;
use crate::tree::Tree;
use crate::upload::read_all;

const MAX_COPIES: u32 = 100;
pub(super) const MAX_JSON: usize = 2_000_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NewVersion {
    chunks: Vec<Hash>,
    /// The `etag` of the version that the device has edited. A new file has none.
    base: Option<String>,
    modified: Option<i64>,
}

pub(super) async fn missing(tree: Tree, body: Body) -> Result<Json<Vec<Hash>>> {
    let _permit = tree.permit(&tree.app.limits.uploads).await?;
    let mut hashes: Vec<Hash> = read_json(body).await?;
    check_count(hashes.len())?;
    let asked = hashes.clone();
    let present = tree.write(|write| Box::pin(async move { write.claim(&asked).await })).await?;
    let mut known: HashSet<_> = present.into_keys().collect();
    hashes.retain(|hash| known.insert(hash.to_string()));
    Ok(Json(hashes))
}

pub(super) async fn chunk(tree: Tree, Path(hash): Path<String>, body: Body) -> Result<StatusCode> {
    let hash = Hash::try_from(hash)?;
    let _permit = tree.permit(&tree.app.limits.uploads).await?;
    let bytes = read_all(body, MAX_CHUNK).await?;
    if bytes.is_empty() || Hash::of_chunk(bytes.clone()).await? != hash {
        return Err(Error::invalid("body", "at least one byte, with the SHA-256 of the URL"));
    }
    chunks::store(&tree, hash, bytes).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn save(tree: Tree, path: FilePath, body: Body) -> Result<Json<Entry>> {
    let _permit = tree.permit(&tree.app.limits.uploads).await?;
    let new: NewVersion = read_json(body).await?;
    check_count(new.chunks.len())?;
    new.modified.map(|time| check_time("modified", time)).transpose()?;
    require_unlocked(&tree, &path).await?;
    tree.write(|write| Box::pin(save_or_copy(write, path, new))).await.map(Json)
}

/// A list of chunks can be large. An extractor would read it before the request has its permit.
async fn read_json<T: DeserializeOwned>(body: Body) -> Result<T> {
    serde_json::from_slice(&read_all(body, MAX_JSON).await?)
        .map_err(|error| Error::Invalid(problem::invalid_json(&error)))
}

/// Replaces the version that the device has edited. If another version is there, saves a copy next to it.
///
/// A file that was deleted meanwhile returns, with its folders. A repeated request changes nothing.
async fn save_or_copy(write: &mut Write<'_>, path: FilePath, new: NewVersion) -> Result<Entry> {
    if path.is_root() {
        return Err(Error::invalid("path", "the name of a file"));
    }
    let content = write.add_content(&new.chunks).await?;
    write.add_ancestors(&path).await?;
    let is_base = |old: &Entry| !old.is_folder() && new.base.as_ref() == Some(&old.content);
    for number in 0..=MAX_COPIES {
        let place = if number == 0 { path.clone() } else { path.conflict_copy(number)? };
        match write.get(&place).await? {
            Some(old) if old.content == content.id => return Ok(old),
            Some(old) if number > 0 || !is_base(&old) => {}
            _ => return write.save(&place, content, new.modified).await,
        }
    }
    Err(Error::TooLarge { field: "conflict copies", limit: MAX_COPIES as usize, unit: "per file" })
}
