//! Share links let everybody read a file or a folder. A link belongs to a path.
//!
//! Many editors save by moving or deleting the old file, and then putting a new one in its place.
//! So when a WebDAV client removes a shared file, its link is suspended for a minute, and resumes
//! if a WebDAV client puts a file at that path. Nothing else is a save. A link ends immediately if
//! the page or the JSON API takes either step, or if a folder around the file is deleted or moved.
//!
//! A user who restores something does not choose where it goes, and may not remember what it is. So
//! a restore needs a confirmation to show a link anything that the link has not shown before.

use common::accounts::random_token;
use common::time;

use crate::db::shares::Share;
use crate::db::{self, TreeTx};
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::files;
use crate::ids::LinkToken;
use crate::path::FilePath;
use crate::saves::SAVE_TIME;

const MAX_LINKS: usize = 1000;

/// Whether a restore may show a link something that the link has not shown before.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Publish {
    Confirmed,
    Refused,
}

/// Returns the share link for a path, and creates the link if necessary.
pub(crate) async fn share(tx: &mut TreeTx, path: &FilePath) -> Result<Share> {
    if path.is_root() {
        return Err(Error::forbidden("The root folder cannot be shared."));
    }
    files::get(tx, path).await?;

    let token = LinkToken(random_token());
    let share = db::shares::upsert(tx, path, &token).await?;
    if db::shares::count(tx).await? > MAX_LINKS {
        return Err(Error::TooLarge { field: "shares", limit: MAX_LINKS, unit: "links" });
    }

    if share.token.0 == token.0 {
        tx.advance_cursor();
    }
    Ok(share)
}

/// Deletes a path's link, even if it is suspended.
pub(crate) async fn revoke(tx: &mut TreeTx, path: &FilePath) -> Result<()> {
    if !db::shares::delete(tx, path).await? {
        return Err(Error::NotFound);
    }
    tx.advance_cursor();
    Ok(())
}

/// Checks what the links would show if these entries were restored at their paths.
pub(crate) async fn check_restore(
    tx: &mut TreeTx,
    entries: &[Entry],
    publish: Publish,
) -> Result<()> {
    if publish == Publish::Confirmed {
        return Ok(());
    }

    for (path, since) in db::shares::origins(tx).await? {
        let reached: Vec<_> = entries.iter().filter(|entry| path.contains(&entry.path)).collect();
        if !reached.is_empty() && !db::shares::has_shown(tx, &path, since, &reached).await? {
            return Err(Error::WouldPublish(path));
        }
    }
    Ok(())
}

/// Ends the share links of an entry that was deleted or moved away. If an editor may be saving the
/// file, only suspends its link.
pub(crate) async fn vacate(tx: &mut TreeTx, entry: &Entry) -> Result<()> {
    if entry.is_folder() || !tx.is_webdav_client {
        return Ok(db::shares::delete_subtree(tx, &entry.path).await?);
    }

    let ends = tx.now + time::millis(SAVE_TIME);
    if db::shares::suspend(tx, &entry.path, ends).await? {
        tx.counters.saves_until = tx.counters.saves_until.max(ends);
    }
    Ok(())
}

/// Resumes or ends each suspended link whose path has a file again. This runs before each commit
/// that adds a version, so it covers every way to create a file.
pub(crate) async fn settle_suspended(tx: &mut TreeTx) -> Result<()> {
    if tx.counters.saves_until == 0 {
        return Ok(());
    }

    if tx.is_webdav_client {
        // `resume` skips a link whose suspension ends more than the given time after `tx.now`,
        // because that indicates a wrong clock. Pass twice `SAVE_TIME`, because `tx.now` was read
        // before this transaction waited for its lock. If a link was suspended during that wait,
        // its suspension can end slightly more than `SAVE_TIME` after `tx.now`.
        db::shares::resume(tx, 2 * SAVE_TIME).await?;
    }

    // Delete the links that have missed their chance. If they stayed suspended, a later write could
    // resume them for a private file after the clock was corrected.
    db::shares::delete_ended(tx).await?;
    if tx.counters.saves_until <= tx.now {
        tx.counters.saves_until = 0;
    }
    Ok(())
}
