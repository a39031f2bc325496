//! Purges earlier versions.
//!
//! A purge uses many short transactions, so that other users' writes do not have to wait for all of
//! it.

use std::iter;

use crate::db::history::Scope;
use crate::db::{self, TreeTx};
use crate::entry::Kind;
use crate::error::{Error, Result};
use crate::ids::{FileId, Version};
use crate::path::FilePath;
use crate::tree::Tree;
use crate::{dedup, history, quota};

/// The number of chunks above which a version counts as large. A purge deletes at most one large
/// version per transaction, because a whole page of them could have millions of rows.
const MANY_CHUNKS: usize = 250;

/// The progress of a purge.
#[derive(Default)]
struct Purge {
    /// The one version to purge, or `None` for all that are not current.
    only: Option<Version>,
    /// The deleted entry whose whole history is purged.
    deleted: Option<FileId>,
    /// Whether that entry is gone. Its path may then mean a namesake, which a retry would destroy,
    /// so the purge must take no further step that could fail.
    is_gone: bool,
    total: usize,
}

impl Purge {
    async fn run(&mut self, tree: &Tree, files: &[FileId]) -> Result<()> {
        while !self.is_gone {
            let mut tx = tree.begin().await?;
            let purged = purge_page(&mut tx, files, self.only).await?;
            if let Some(deleted) = self.deleted {
                self.is_gone = db::trash::get(&mut tx, deleted).await?.is_none();
            }
            tree.commit(tx).await?;
            if purged == 0 {
                break;
            }

            self.total += purged;
            tree.app.gc.add(tree.owner.clone());
        }
        Ok(())
    }
}

/// Purges all versions in a history that are not current. Returns their number.
pub(crate) async fn all(tree: &Tree, scope: &Scope) -> Result<usize> {
    let deleted = (scope.kind == Kind::Deleted).then_some(scope.file);
    let mut purge = Purge { deleted, ..Purge::default() };
    if scope.kind == Kind::File {
        purge.run(tree, &[scope.file]).await?;
        return Ok(purge.total);
    }

    let Tree { app, owner, .. } = tree;
    let mut after = (scope.path.clone(), FileId::default());
    while !purge.is_gone {
        let page = db::history::entries_below(&app.db, owner, &scope.path, &after).await?;
        let Some(last) = page.last() else { break };
        after = last.clone();

        let files = page.into_iter().map(|(_, file)| file);
        let members = db::history::members(&app.db, owner, scope, files).await?;
        purge.run(tree, &members).await?;
    }
    Ok(purge.total)
}

/// Purges one version that is not current, if it is in `scope`, or if `path` is where it was stored
/// or where its file is now. Returns 0 or 1.
pub(crate) async fn one(
    tree: &Tree,
    path: &FilePath,
    scope: Option<&Scope>,
    version: Version,
) -> Result<usize> {
    let (old, current_path) = match history::find(tree, version).await {
        Err(Error::NotFound) => return Ok(0),
        found => found?,
    };

    let files = match scope {
        _ if *path == old.path || *path == current_path => vec![old.file],
        Some(scope) if scope.path.contains(&current_path) => {
            db::history::members(&tree.app.db, &tree.owner, scope, iter::once(old.file)).await?
        }
        _ => return Ok(0),
    };

    let mut purge = Purge { only: Some(version), ..Purge::default() };
    purge.run(tree, &files).await?;
    Ok(purge.total)
}

async fn purge_page(tx: &mut TreeTx, files: &[FileId], only: Option<Version>) -> Result<usize> {
    let mut versions = Vec::new();
    for (version, has_many_chunks) in db::history::purgeable(tx, files, only, MANY_CHUNKS).await? {
        versions.push(version);
        if has_many_chunks {
            break;
        }
    }

    if versions.is_empty() {
        return Ok(0);
    }

    let mut contents = Vec::new();
    let mut affected = Vec::new();
    for old in db::versions::delete(tx, &versions).await? {
        quota::refund(tx, quota::version_cost(&old.path));
        if old.kind == Kind::Deleted && old.version > tx.counters.floor {
            tx.counters.floor = old.version;
            tx.counters.floor_at = old.at;
        }
        // Only the purge of a single version can leave earlier ones behind.
        if only.is_some() && old.kind != Kind::Kept {
            db::versions::end_before(tx, &old).await?;
        }
        contents.push(old.content);
        affected.push(old.file);
    }

    while !affected.is_empty() {
        affected = db::trash::remove_purged(tx, &affected).await?;
    }
    dedup::remove_contents(tx, &contents).await?;
    tx.advance_cursor();
    Ok(versions.len())
}
