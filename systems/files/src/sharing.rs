//! Share links let everybody read a file or a folder. A link belongs to a path.
//!
//! Editors save by moving or deleting the old file, and putting a new one in its place. So the link of a file waits a
//! minute for its replacement. After that it has ended, and a later file at its path is never shared. Deleting or moving
//! a folder is not a save, and ends all links in it immediately.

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

/// The longest time between the two halves of a save.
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

/// Ends the link of a path, even if it is waiting for its file.
pub(crate) async fn revoke(tx: &mut TreeTx, path: &FilePath) -> Result<()> {
    if db::shares::delete(tx, path).await? { Ok(()) } else { Err(Error::NotFound) }
}

/// Ends or suspends the links of an entry that has left its path.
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

/// Resumes the links whose files have returned in time. It runs before each commit, so it covers every way to create a file.
pub(crate) async fn resume_saved(tx: &mut TreeTx) -> Result<()> {
    if tx.counters.saves_until > tx.now {
        // The time of a transaction is from before its wait for the lock, so an end can be a little more than a minute away.
        db::shares::resume(tx, 2 * SAVE_TIME).await?;
    }
    Ok(())
}
