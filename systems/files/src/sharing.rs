//! Share links let everybody read a file or a folder. A link belongs to a path.
//!
//! Many editors save by moving or deleting the old file, and then putting a new one in its place.
//! So when a shared file disappears, its link is suspended for a minute, and resumes if a file
//! returns to that path. After the minute, the link has ended, and a later file at that path is
//! never shared. Deleting or moving a folder is not a save, so it ends all links in the folder
//! immediately.

use std::time::Duration;

use common::accounts::random_token;
use common::time;

use crate::db::shares::Share;
use crate::db::{self, TreeTx};
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::files;
use crate::ids::LinkToken;
use crate::path::FilePath;

const MAX_LINKS: usize = 1000;

/// How long a link stays suspended, which is the longest gap that we allow between an editor
/// removing a file and replacing it.
const SAVE_TIME: Duration = Duration::from_mins(1);

/// Returns the link of a path, and creates it if necessary.
pub(crate) async fn share(tx: &mut TreeTx, path: &FilePath) -> Result<Share> {
    if path.is_root() {
        return Err(Error::forbidden("The root folder cannot be shared."));
    }
    files::get(tx, path).await?;

    let share = db::shares::upsert(tx, path, &LinkToken(random_token())).await?;
    if db::shares::count(tx).await? > MAX_LINKS {
        return Err(Error::TooLarge { field: "shares", limit: MAX_LINKS, unit: "links" });
    }
    Ok(share)
}

/// Deletes a path's link, even if it is suspended.
pub(crate) async fn revoke(tx: &mut TreeTx, path: &FilePath) -> Result<()> {
    if db::shares::delete(tx, path).await? { Ok(()) } else { Err(Error::NotFound) }
}

/// Handles the links of an entry that was deleted or moved away. A folder's links end, while a
/// file's link is suspended.
pub(crate) async fn vacate(tx: &mut TreeTx, entry: &Entry) -> Result<()> {
    if entry.is_folder() {
        return Ok(db::shares::delete_subtree(tx, &entry.path).await?);
    }

    let ends = tx.now + time::millis(SAVE_TIME);
    if db::shares::suspend(tx, &entry.path, ends).await? {
        tx.counters.saves_until = tx.counters.saves_until.max(ends);
    }
    Ok(())
}

/// Resumes the suspended links whose files have returned in time. This runs before each commit that
/// adds a version, so it covers every way to create a file.
pub(crate) async fn resume_saved(tx: &mut TreeTx) -> Result<()> {
    if tx.counters.saves_until > tx.now {
        // Allow twice `SAVE_TIME`. `tx.now` was read before this transaction waited for its lock,
        // so a link that was suspended during the wait can end a little more than a minute after
        // it.
        db::shares::resume(tx, 2 * SAVE_TIME).await?;
    }
    Ok(())
}
