//! Changes to single files and folders. New content is saved as a new version, so the old content
//! is not overwritten.

use std::slice;

use crate::db::{self, TreeTx};
use crate::dedup::Content;
use crate::entry::{Entry, Kind, clamp_time};
use crate::error::{Error, Result};
use crate::ids::FileId;
use crate::locking::{self, Access};
use crate::path::FilePath;
use crate::properties::Properties;
use crate::quota;

pub(crate) async fn find(tx: &mut TreeTx, path: &FilePath) -> Result<Option<Entry>> {
    Ok(db::files::find_locked(tx, &[path]).await?.pop())
}

pub(crate) async fn get(tx: &mut TreeTx, path: &FilePath) -> Result<Entry> {
    find(tx, path).await?.ok_or(Error::NotFound)
}

/// Returns the entry that currently occupies `path`, if any. Fails unless the path's parent is an
/// existing folder.
pub(crate) async fn occupant(tx: &mut TreeTx, path: &FilePath) -> Result<Option<Entry>> {
    let parent = path.parent();
    let entries = db::files::find_locked(tx, &[path, &parent]).await?;
    if !entries.iter().any(|entry| entry.path == parent && entry.is_folder()) {
        return Err(Error::NotAFolder(parent));
    }
    Ok(entries.into_iter().find(|entry| entry.path == *path))
}

/// Checks that a file may replace the [`occupant`] of a path.
pub(crate) fn check_writable(tx: &TreeTx, path: &FilePath, old: Option<&Entry>) -> Result<()> {
    match old {
        Some(old) if old.is_folder() => Err(Error::IsAFolder(path.clone())),
        Some(_) => locking::check(tx, path, Access::Modify),
        None => locking::check(tx, path, Access::Bind),
    }
}

/// Saves a file at `path`, replacing `old`, which is the path's current [`occupant`]. `modified` is
/// the modification time that the client has supplied.
pub(crate) async fn save(
    tx: &mut TreeTx,
    path: &FilePath,
    old: Option<Entry>,
    content: Content,
    modified: Option<i64>,
) -> Result<Entry> {
    check_writable(tx, path, old.as_ref())?;
    let modified = clamp_time(modified.unwrap_or(tx.now));

    let id = old.as_ref().map_or_default(|old| old.file);
    if let Some(old) = old.filter(|old| old.content == content.id && old.modified == modified) {
        return Ok(old);
    }

    let mut file = Entry {
        file: id,
        path: path.clone(),
        kind: Kind::File,
        content: content.id,
        size: content.size,
        modified,
        ..Entry::default()
    };
    add_versions(tx, slice::from_mut(&mut file)).await?;
    Ok(file)
}

/// Creates a folder at a path that has no [`occupant`].
pub(crate) async fn add_folder(tx: &mut TreeTx, path: &FilePath) -> Result<Entry> {
    locking::check(tx, path, Access::Bind)?;

    let mut folder = Entry { path: path.clone(), modified: tx.now, ..Entry::default() };
    add_versions(tx, slice::from_mut(&mut folder)).await?;
    Ok(folder)
}

/// Creates the folders above a path, unless they exist.
pub(crate) async fn add_ancestors(tx: &mut TreeTx, path: &FilePath) -> Result<()> {
    let ancestors = path.ancestors();
    let existing = db::files::find_locked(tx, &ancestors.iter().collect::<Vec<_>>()).await?;
    if let Some(file) = existing.iter().find(|entry| !entry.is_folder()) {
        return Err(Error::NotAFolder(file.path.clone()));
    }

    // Every entry's parent exists, so the existing folders are always at the start of `ancestors`.
    let missing = ancestors.into_iter().skip(existing.len());
    let mut folders: Vec<_> =
        missing.map(|path| Entry { path, modified: tx.now, ..Entry::default() }).collect();

    let Some(first) = folders.first() else { return Ok(()) };
    locking::check(tx, &first.path, Access::Bind)?;
    add_versions(tx, &mut folders).await
}

/// Gives each entry the next version number, charges it to the quota, and makes it the current
/// version of its path. An entry without an id gets that number as its id.
pub(crate) async fn add_versions(tx: &mut TreeTx, entries: &mut [Entry]) -> Result<()> {
    for entry in &mut *entries {
        quota::charge(tx, quota::version_cost(&entry.path))?;
        entry.version = tx.next_version();
        entry.at = tx.now;
        if entry.file == FileId::default() {
            entry.file = FileId(entry.version.0);
        }
    }

    Ok(db::files::upsert(tx, entries).await?)
}

pub(crate) async fn set_properties(tx: &mut TreeTx, entry: &Entry, new: &Properties) -> Result<()> {
    locking::check(tx, &entry.path, Access::Modify)?;
    let old = entry.properties.cost();

    quota::charge(tx, new.cost().saturating_sub(old))?;
    quota::refund(tx, old.saturating_sub(new.cost()));
    Ok(db::files::set_properties(tx, &entry.path, new).await?)
}
