//! Copies, moves, and deletes a file, or a folder with everything in it. Each operation is atomic,
//! and touches no chunks.
//!
//! All checks, including the quota check, run before the first change. Otherwise, a user could keep
//! the database busy with large changes that are rolled back and therefore use up no quota.

use crate::db::files::Extent;
use crate::db::{self, TreeTx};
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::locking::{self, Access};
use crate::path::{FilePath, MAX_PATH};
use crate::{files, quota, saves, sharing, trash};

/// The maximum number of entries in a subtree that is copied, moved, deleted, or restored. Each of
/// these operations is one transaction, and with SQLite, all other writes have to wait for it.
pub(crate) const MAX_ENTRIES: usize = 100_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transfer {
    Copy,
    /// Copies a folder without its content.
    ShallowCopy,
    Move,
}

/// A subtree that has been checked and is ready to be deleted.
pub(crate) struct Deletion<'a> {
    root: &'a Entry,
    pub(crate) extent: Extent,
}

impl<'a> Deletion<'a> {
    pub(crate) async fn plan(tx: &mut TreeTx, root: &'a Entry) -> Result<Self> {
        if root.path.is_root() {
            return Err(Error::forbidden("The root folder cannot be deleted."));
        }
        locking::check(tx, &root.path, Access::Bind)?;
        Ok(Self { root, extent: measure(tx, &root.path, &root.path).await? })
    }

    pub(crate) async fn apply(self, tx: &mut TreeTx) -> Result<()> {
        db::trash::add(tx, &self.root.path).await?;
        self.vacate(tx).await
    }

    /// Removes the entries from their paths, as a move does.
    async fn vacate(self, tx: &mut TreeTx) -> Result<()> {
        let path = &self.root.path;
        quota::overdraw(tx, self.extent.fees);
        quota::refund(tx, self.extent.properties);

        let logged = db::versions::log_deleted(tx, path).await?;
        tx.counters.latest.0 += logged.cast_signed();
        db::files::delete(tx, path).await?;

        locking::forget(tx, path).await?;
        sharing::vacate(tx, self.root).await
    }
}

/// Fails if the two paths are equal, or if one is inside the other.
pub(crate) fn check_disjoint(from: &FilePath, to: &FilePath) -> Result<()> {
    if from.contains(to) || to.contains(from) {
        return Err(Error::forbidden("The source and the destination contain each other."));
    }
    Ok(())
}

/// Copies or moves `source` to the path `to`, and replaces the [`occupant`](files::occupant) of
/// `to`, if there is one. The two paths must be [disjoint](check_disjoint).
pub(crate) async fn transfer(
    tx: &mut TreeTx,
    transfer: Transfer,
    source: &Entry,
    to: &FilePath,
    occupant: Option<&Entry>,
) -> Result<()> {
    locking::check(tx, to, Access::Bind)?;

    let is_shallow = transfer == Transfer::ShallowCopy;
    let cost = if is_shallow {
        quota::version_cost(to) + source.properties.cost()
    } else {
        let copy = measure(tx, &source.path, to).await?;
        copy.fees + copy.properties
    };

    // When a file replaces a file, add a new version instead of deleting the old file first.
    // Editors save by moving a new file onto the old one, and the path should keep its share link,
    // its lock, and its history.
    let mut old_deletion = None;
    let mut freed = 0;
    match occupant {
        Some(old) if old.is_folder() || source.is_folder() => {
            old_deletion = Some(Deletion::plan(tx, old).await?);
        }
        Some(old) => freed = old.properties.cost(),
        None => {}
    }

    let mut source_deletion = None;
    if transfer == Transfer::Move {
        source_deletion = Some(Deletion::plan(tx, source).await?);
        if source.is_folder() {
            trash::check_can_follow(tx, source.file, &source.path, to).await?;
        }
    }

    let log = old_deletion.as_ref().map_or(0, |deletion| deletion.extent.fees);
    let deletions = old_deletion.iter().chain(&source_deletion);
    let properties: u64 = deletions.map(|deletion| deletion.extent.properties).sum();
    quota::check(tx, (cost + log).saturating_sub(freed + properties))?;

    quota::refund(tx, freed);
    if let Some(deletion) = old_deletion {
        deletion.apply(tx).await?;
    }

    if is_shallow {
        let folder = files::add_folder(tx, to).await?;
        return files::set_properties(tx, &folder, &source.properties).await;
    }

    if transfer == Transfer::Move && source.is_folder() {
        db::trash::follow_folder(tx, source.file, &source.path, to).await?;
    }

    quota::overdraw(tx, cost);
    let copied = db::files::copy(tx, &source.path, to, source_deletion.is_some()).await?;
    tx.counters.latest.0 += copied.cast_signed();
    db::versions::log_created(tx, to, source_deletion.is_some()).await?;

    let Some(deletion) = source_deletion else { return Ok(()) };
    deletion.vacate(tx).await?;
    move_history(tx, source, to, occupant).await
}

/// Lets the history follow an entry that was just moved, as far as its id does not ensure that.
async fn move_history(
    tx: &mut TreeTx,
    source: &Entry,
    to: &FilePath,
    occupant: Option<&Entry>,
) -> Result<()> {
    match occupant {
        Some(old) if old.is_folder() || source.is_folder() => {}
        Some(old) => db::versions::reassign(tx, source.file, old.file).await?,
        None => saves::after_move(tx, source, to).await?,
    }
    Ok(())
}

pub(crate) fn check_count(entries: usize) -> Result<()> {
    if entries > MAX_ENTRIES {
        return Err(Error::TooLarge { field: "folder", limit: MAX_ENTRIES, unit: "entries" });
    }
    Ok(())
}

/// Measures the subtree at `path` as if it were located at `to`. Fails if the subtree has too many
/// entries, or if one of its paths would be too long.
async fn measure(tx: &mut TreeTx, path: &FilePath, to: &FilePath) -> Result<Extent> {
    let extent = db::files::measure(tx, path, to, MAX_ENTRIES + 1).await?;
    check_count(extent.entries)?;
    if extent.longest_path > MAX_PATH {
        return Err(FilePath::too_long());
    }
    Ok(extent)
}
