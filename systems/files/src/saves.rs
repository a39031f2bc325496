//! Keeps a file's history together when an editor saves the file by replacing it.
//!
//! Moving a new file onto the old one needs no help, because that is one request. But WebDAV
//! clients also save `plan.txt` in two ways that take several:
//!
//! 1. They move it to `plan.txt~`, put a new file in its place, and delete `plan.txt~`.
//! 2. They delete it, and move `plan.txt.tmp` into its place.
//!
//! Mistaking two files for one would let the purge of one destroy the versions of the other. So a
//! save has to end within a minute, and the second name has to look temporary. If we miss a save,
//! the earlier versions remain as those of a deleted file.

use std::time::Duration;

use common::time;

use crate::db::{self, TreeTx};
use crate::entry::{Entry, Kind};
use crate::error::Result;
use crate::path::FilePath;
use crate::{files, trash};

/// How long an editor can take to replace a file.
pub(crate) const SAVE_TIME: Duration = Duration::from_mins(1);

/// Completes a save of the first kind, if `backup`, which was just deleted, is part of one.
pub(crate) async fn after_deletion(tx: &mut TreeTx, backup: &Entry) -> Result<()> {
    if !tx.is_webdav_client || backup.is_folder() || !is_recent(tx, backup.at) {
        return Ok(());
    }

    if let Some(original) = db::versions::moved_from(tx, backup.version).await?
        && is_temporary_name(&backup.path, &original)
        && let Some(saved) = files::find(tx, &original).await?
        && !saved.is_folder()
    {
        trash::continue_as(tx, backup.file, &saved).await?;
    }
    Ok(())
}

/// Completes a save of the second kind, if the move of `source` to the unoccupied path `to` was
/// part of one.
pub(crate) async fn after_move(tx: &mut TreeTx, source: &Entry, to: &FilePath) -> Result<()> {
    if !tx.is_webdav_client || source.is_folder() || !is_temporary_name(&source.path, to) {
        return Ok(());
    }

    if let Some(original) = db::trash::latest_locked(tx, to).await?
        && original.kind == Kind::File
        && !original.is_in_deleted_folder
        && let Some(deletion) = db::versions::latest(tx, original.file).await?
        && is_recent(tx, deletion.at)
        && !db::versions::was_used_since(tx, to, deletion.version).await?
    {
        let saved = files::get(tx, to).await?;
        trash::continue_as(tx, original.file, &saved).await?;
    }
    Ok(())
}

fn is_recent(tx: &TreeTx, at: i64) -> bool {
    // `tx.now` was read before the transaction waited for its lock, so `at` can be a little later.
    (tx.now - at).abs() <= time::millis(SAVE_TIME)
}

/// Returns whether `spare` is named like a temporary file for `original`, such as `plan.txt~`,
/// `.plan.txt.swp`, or `~WRL0001.tmp`.
fn is_temporary_name(spare: &FilePath, original: &FilePath) -> bool {
    let stem = original.name().trim_start_matches(['.', '~']);
    let suffix = spare.name().trim_start_matches(['.', '~']).strip_prefix(stem);
    let has_suffix =
        suffix.is_some_and(|suffix| suffix.is_empty() || suffix.starts_with(['.', '~']));
    let extension = spare.name().rsplit_once('.').unwrap_or_default().1.to_ascii_lowercase();

    spare.name() != original.name() && (has_suffix || matches!(&*extension, "tmp" | "bak"))
}
