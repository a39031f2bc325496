//! Lists, restores, and purges earlier versions.

use axum::Json;
use axum::extract::Query;
use serde::Deserialize;
use serde_json::{Value, json};

use super::files::{Version, require_unlocked};
use crate::error::{Error, Result};
use crate::path::FilePath;
use crate::tables::entry::Entry;
use crate::tables::versions;
use crate::tree::Tree;

#[derive(Deserialize)]
pub(super) struct Before {
    before: Option<i64>,
}

pub(super) async fn list(
    tree: Tree,
    path: FilePath,
    Query(page): Query<Before>,
) -> Result<Json<Vec<Entry>>> {
    let _permit = tree.permit(&tree.app.limits.listings).await?;
    let before = page.before.unwrap_or(i64::MAX);
    versions::before(tree.store(), &tree.owner, &path, before).await.map(Json)
}

pub(super) async fn restore(
    tree: Tree,
    path: FilePath,
    Query(Version { version }): Query<Version>,
) -> Result<Json<Entry>> {
    let version = version.ok_or_else(|| Error::invalid("version", "the number of a version"))?;
    require_unlocked(&tree, &path).await?;
    tree.write(move |write| Box::pin(async move { write.restore(&path, version).await }))
        .await
        .map(Json)
}

/// Purges in small writes, so that other people need not wait.
pub(super) async fn purge(
    tree: Tree,
    path: FilePath,
    Query(Version { version }): Query<Version>,
) -> Result<Json<Value>> {
    let mut purged = 0;
    loop {
        let path = path.clone();
        match tree
            .write(move |write| Box::pin(async move { write.purge(&path, version).await }))
            .await?
        {
            0 => return Ok(Json(json!({ "purged": purged }))),
            some => purged += some,
        }
    }
}
