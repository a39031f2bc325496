//! Conflict resolution for two devices that change the same path. No content is lost: two edits
//! give two files, and an edit wins against a deletion.

use crate::db::{self, TreeTx};
use crate::entry::{Entry, Kind};
use crate::error::{Error, Result};
use crate::hash::Hash;
use crate::ids::{ContentId, FileId, UploadId, Version};
use crate::locking::{self, Access};
use crate::path::FilePath;
use crate::preconditions::Preconditions;
use crate::sharing::Publish;
use crate::subtrees::Deletion;
use crate::tree::Tree;
use crate::{dedup, files, quota, saves, trash};

const MAX_COPIES: usize = 100;

/// Saves a file that a device has edited. `base` is the content from which the device started. If
/// the path has different content by now, saves the edited file as a conflict copy next to the
/// existing one.
///
/// A file that was deleted meanwhile returns, with its history and its folders. The request is
/// idempotent.
pub(crate) async fn save_or_copy(
    tx: &mut TreeTx,
    path: &FilePath,
    base: Option<&ContentId>,
    chunks: &[Hash],
    modified: Option<i64>,
) -> Result<Entry> {
    locking::check(tx, path, Access::Modify)?;
    let id = ContentId::of(chunks.iter());
    let deleted = match base {
        Some(base) => make_way_for_return(tx, path, base).await?,
        None => None,
    };
    files::add_ancestors(tx, path).await?;

    for number in 0..=MAX_COPIES {
        let place = place(path, Kind::File, number)?;
        let old = files::find(tx, &place).await?;
        let is_base = |old: &Entry| number == 0 && !old.is_folder() && base == Some(&old.content);
        match old {
            Some(old) if old.content == id => {
                db::holds::settle(tx, &UploadId::chunked(), chunks).await?;
                return Ok(old);
            }
            Some(old) if !is_base(&old) => {}
            _ => {
                files::check_writable(tx, &place, old.as_ref())?;
                quota::check(tx, quota::version_cost(&place))?;
                let content = dedup::add_content(tx, &UploadId::chunked(), chunks).await?;
                let is_new = old.is_none();
                let saved = files::save(tx, &place, old, content, modified).await?;

                if let Some(deleted) = deleted.filter(|_| is_new) {
                    trash::continue_as(tx, deleted, &saved).await?;
                    return Ok(Entry { file: deleted, ..saved });
                }
                return Ok(saved);
            }
        }
    }

    Err(too_many_copies())
}

/// Returns the deleted file that an edit of `base` continues, and brings back its folders. If one
/// of their names is taken, the edit goes into another folder, and so it is a new file.
async fn make_way_for_return(
    tx: &mut TreeTx,
    path: &FilePath,
    base: &ContentId,
) -> Result<Option<FileId>> {
    let Some(deleted) = db::trash::latest_with(tx, path, base).await? else { return Ok(None) };

    let folders = db::trash::ancestors(tx, deleted.file).await?;
    if let (Some(top), Some(parent)) = (folders.first(), folders.last()) {
        if files::find(tx, &top.path).await?.is_some() {
            return Ok(None);
        }

        // A link gets to show only the names and the content that this request has sent.
        let folder = trash::new_folder(tx, parent);
        trash::revive(tx, parent, folder, Publish::Confirmed).await?;
    }
    Ok(Some(deleted.file))
}

/// Returns `path` if it is unoccupied, and otherwise the path of its next conflict copy.
pub(crate) async fn free_place(tx: &mut TreeTx, path: &FilePath, kind: Kind) -> Result<FilePath> {
    for number in 0..=MAX_COPIES {
        let place = place(path, kind, number)?;
        if files::find(tx, &place).await?.is_none() {
            return Ok(place);
        }
    }
    Err(too_many_copies())
}

/// Returns the path of the conflict copy with this number, or `path` itself for 0.
fn place(path: &FilePath, kind: Kind, number: usize) -> Result<FilePath> {
    if number == 0 { Ok(path.clone()) } else { path.conflict_copy(number, kind == Kind::File) }
}

fn too_many_copies() -> Error {
    Error::TooLarge { field: "conflict copies", limit: MAX_COPIES, unit: "per file" }
}

/// Deletes the file or folder at `path`. If a precondition fails, or if an entry in the subtree is
/// newer than the version `seen`, deletes nothing, records the refusal in the history
/// (`Kind::Kept`), and fails with 412.
pub(crate) async fn delete_unless_changed(
    tree: &Tree,
    path: &FilePath,
    preconditions: &Preconditions,
    seen: Version,
) -> Result<()> {
    let mut tx = tree.begin().await?;
    let entry = files::get(&mut tx, path).await?;

    match preconditions.check_write(&mut tx, Some(&entry)).await {
        Ok(()) => {
            let deletion = Deletion::plan(&mut tx, &entry).await?;
            if deletion.extent.newest <= seen {
                deletion.apply(&mut tx).await?;
                saves::after_deletion(&mut tx, &entry).await?;
                return tree.commit(tx).await;
            }
        }
        Err(Error::PreconditionFailed) => {}
        Err(error) => return Err(error),
    }

    log_kept(&mut tx, &entry).await?;
    tree.commit(tx).await?;
    Err(Error::PreconditionFailed)
}

/// Records in the history that a deletion was refused. The record is allowed to exceed the quota,
/// which is safe because repeating the deletion does not add another one.
async fn log_kept(tx: &mut TreeTx, entry: &Entry) -> Result<()> {
    if db::versions::latest(tx, entry.file).await?.is_none_or(|last| last.kind == Kind::Kept) {
        return Ok(());
    }

    quota::overdraw(tx, quota::version_cost(&entry.path));
    let kept = Entry {
        version: tx.next_version(),
        file: entry.file,
        path: entry.path.clone(),
        kind: Kind::Kept,
        modified: tx.now,
        at: tx.now,
        ..Entry::default()
    };

    Ok(db::versions::insert(tx, &[kept]).await?)
}
