//! Writes and reads the objects of chunks.

use std::sync::Arc;

use bytes::Bytes;
use common::Objects;
use common::accounts::random_token;
use common::objects::{Layout, ObjectError, is_hex};

use crate::app::App;
use crate::error::{Error, Result};
use crate::hash::Hash;
use crate::tables::chunks::set_damaged;
use crate::tables::contents::Part;
use crate::tree::Tree;

pub(crate) const LAYOUT: Layout = Layout {
    system: "files",
    is_own: |parts| {
        let [_owner, start, file] = parts else { return false };
        let Some((hash, token)) = file.split_once('-') else { return false };
        is_hex(hash, 64) && hash[..2] == **start && is_hex(token, 32)
    },
};

/// Stores a chunk that matches `hash`, unless the person has it.
pub(crate) async fn store(tree: &Tree, hash: Hash, bytes: Bytes) -> Result<()> {
    // With the random part, a chunk that returns while its old object is being deleted gets another object.
    let object = format!("{}/{}/{hash}-{}", tree.owner, &hash.as_str()[..2], random_token());
    let size = (bytes.len() as u64).cast_signed();
    let (name, hashes) = (object.clone(), [hash.clone()]);
    let is_new = tree.write(move |write| {
        Box::pin(async move {
            let is_new = write.claim(&hashes).await?.is_empty();
            if is_new {
                write.reserve(&name, size).await?;
            }
            Ok(is_new)
        })
    });
    if !is_new.await? {
        return Ok(());
    }
    if let Err(error) = tree.app.objects.put(&object, bytes).await {
        // Otherwise, retries on a full disk would use up the quota. If this fails too, the sweep cleans up.
        let _ = delete(tree, vec![object]).await;
        return Err(error.into());
    }
    let name = object.clone();
    let confirmed =
        tree.write(|write| Box::pin(async move { write.confirm(&name, &hash).await })).await;
    // After any other error, the write may have happened.
    if matches!(confirmed, Err(Error::MissingChunks)) {
        delete(tree, vec![object]).await?;
    }
    confirmed
}

/// Deletes objects that no file can use, and then their rows.
pub(crate) async fn delete(tree: &Tree, objects: Vec<String>) -> Result<()> {
    for object in &objects {
        tree.app.objects.delete(object).await?;
    }
    tree.write(|write| Box::pin(async move { write.forget(&objects).await })).await
}

/// Returns a chunk through the cache. A damaged chunk is marked, so that the next upload replaces it.
pub(crate) async fn load(app: &Arc<App>, part: &Part) -> Result<Bytes> {
    let loaded = app.cache.get_or_load_async(&part.object, |object| {
        let (app, hash) = (Arc::clone(app), part.hash.clone());
        async move {
            let chunk = read(&app.objects, &object, &hash).await;
            if matches!(chunk, Err(Error::Damaged)) {
                tracing::error!(object, "a chunk is damaged or missing: run --verify");
                set_damaged(&app.store, &object, true).await?;
            }
            chunk
        }
    });
    loaded.await.map_err(|error| error.into_loader_error(|error| Error::unavailable(&error)))
}

/// Reads an object, and checks its hash.
pub(crate) async fn read(objects: &Objects, object: &str, hash: &str) -> Result<Bytes> {
    match objects.get(object).await {
        Ok(bytes) if Hash::of_chunk(bytes.clone()).await?.as_str() == hash => Ok(bytes),
        Ok(_) | Err(ObjectError::NotFound(_)) => Err(Error::Damaged),
        Err(error) => Err(error.into()),
    }
}
