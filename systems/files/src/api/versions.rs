//! Lists, restores, and purges earlier versions.

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::db::history::Scope;
use crate::entry::{Entry, HistoryItem};
use crate::error::{Error, Result};
use crate::ids::{FileId, Version};
use crate::path::FilePath;
use crate::sharing::Publish;
use crate::tree::Tree;
use crate::{db, history, purge};

#[derive(Deserialize)]
pub(super) struct ListQuery {
    id: Option<FileId>,
    before: Option<Version>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RestoreQuery {
    version: Option<Version>,
    #[serde(default)]
    publish: bool,
}

/// Unknown fields are rejected, so that a typo cannot turn the purge of one version into a purge of
/// all versions.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PurgeQuery {
    id: Option<FileId>,
    version: Option<Version>,
}

pub(super) async fn list(
    tree: Tree,
    path: FilePath,
    Query(ListQuery { id, before }): Query<ListQuery>,
) -> Result<Json<Vec<HistoryItem>>> {
    let Some(scope) = scope(&tree, &path, id).await? else { return Ok(Json(Vec::new())) };

    let before = before.unwrap_or(Version::MAX);
    Ok(Json(db::history::before(&tree.app.db, &tree.owner, &scope, before).await?))
}

pub(super) async fn restore(
    tree: Tree,
    path: FilePath,
    Query(RestoreQuery { version, publish }): Query<RestoreQuery>,
) -> Result<Json<Entry>> {
    let publish = if publish { Publish::Confirmed } else { Publish::Refused };

    let mut tx = tree.begin().await?;
    let restored = match version {
        Some(version) => history::restore(&mut tx, &path, version, publish).await?,
        None => history::undo_deletion(&mut tx, &path, publish).await?,
    };
    tree.commit(tx).await?;
    Ok(Json(restored))
}

pub(super) async fn purge(
    tree: Tree,
    path: FilePath,
    Query(PurgeQuery { id, version }): Query<PurgeQuery>,
) -> Result<Json<Value>> {
    let purged = match (version, scope(&tree, &path, id).await?) {
        (Some(version), scope) => purge::one(&tree, &path, scope.as_ref(), version).await?,
        (None, Some(scope)) => purge::all(&tree, &scope).await?,
        (None, None) => 0,
    };
    Ok(Json(json!({ "purged": purged })))
}

async fn scope(tree: &Tree, path: &FilePath, id: Option<FileId>) -> Result<Option<Scope>> {
    match id {
        None => history::scope_at(tree, path).await,
        Some(id) if path.is_root() => history::scope_of(tree, id).await,
        Some(_) => Err(Error::invalid("id", "either a path or an id")),
    }
}
