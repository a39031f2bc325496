//! Lists, downloads, and deletes files.

use axum::Json;
use axum::extract::Query;
use axum::response::Response;
use http::{HeaderMap, Method, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::cursor::{self, Since};
use crate::download;
use crate::error::{Error, Result};
use crate::path::FilePath;
use crate::tables::entry::Entry;
use crate::tables::{files, locks, versions, write};
use crate::tree::Tree;

#[derive(Deserialize)]
pub(super) struct After {
    #[serde(default)]
    pub(super) after: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Version {
    pub(super) version: Option<i64>,
}

pub(super) async fn list(
    tree: Tree,
    path: FilePath,
    Query(page): Query<After>,
) -> Result<Json<Value>> {
    let _permit = tree.permit(&tree.app.limits.listings).await?;
    // The cursor comes first, so that it is never newer than the entries.
    let cursor = cursor::latest(&tree).await?;
    tree.get(&path).await?.filter(Entry::is_folder).ok_or(Error::NotFound)?;
    let entries = files::children(tree.store(), &tree.owner, &path, &page.after).await?;
    let used = write::usage(tree.store(), &tree.owner, tree.app.terms).await?;
    Ok(Json(json!({
        "cursor": cursor,
        "entries": entries,
        "more": entries.len() == files::PAGE,
        "used": used,
        "quota": tree.app.terms.quota,
    })))
}

pub(super) async fn download(
    tree: Tree,
    path: FilePath,
    Query(Version { version }): Query<Version>,
    method: Method,
    headers: HeaderMap,
) -> Result<Response> {
    let file = match version {
        Some(version) => versions::file(tree.store(), &tree.owner, &path, version).await?,
        None => tree.get(&path).await?,
    };
    download::respond(&tree, file.ok_or(Error::NotFound)?, &method, &headers).await
}

pub(super) async fn delete(
    tree: Tree,
    path: FilePath,
    Query(since): Query<Since>,
) -> Result<StatusCode> {
    let seen = since.version(&tree)?.unwrap_or(i64::MAX);
    require_unlocked(&tree, &path).await?;
    let deleted = tree.write(move |write| {
        Box::pin(async move { write.delete_unless_changed(&path, seen).await })
    });
    if deleted.await? { Ok(StatusCode::NO_CONTENT) } else { Err(Error::Changed) }
}

pub(super) async fn require_unlocked(tree: &Tree, path: &FilePath) -> Result<()> {
    let locks = locks::all(tree.store(), &tree.owner).await?;
    if locks.iter().any(|lock| lock.touches(path, true)) { Err(Error::Locked) } else { Ok(()) }
}
