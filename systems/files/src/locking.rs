//! Enforces WebDAV's write locks (RFC 4918, section 7). Each change to a file or folder checks the
//! locks inside its own transaction, so they apply on all routes and nodes, and even to an upload
//! that began before the lock was taken.

use bytes::Bytes;

use crate::db::{self, TreeTx};
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::lock::Lock;
use crate::path::FilePath;
use crate::{dedup, files};

/// The maximum number of locks per user. The limit is low because each write reads all of the
/// user's locks from the database.
const MAX_LOCKS: usize = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    /// Changes the content or the properties of a path.
    Modify,
    /// Creates, removes, or replaces a path. This also counts as changing the parent folder, and
    /// everything below the path.
    Bind,
}

/// Fails unless the request has a lock token for each locked resource that it changes. If a
/// resource has several shared locks, the token of any one of them is enough.
pub(crate) fn check(tx: &TreeTx, path: &FilePath, access: Access) -> Result<()> {
    let parent = path.parent();
    let mut resources = vec![path];
    if access == Access::Bind {
        resources.push(&parent);
        resources.extend(tx.locks.iter().map(|lock| &lock.path).filter(|root| path.contains(root)));
    }

    for resource in resources {
        let mut covering = tx.locks.iter().filter(|lock| lock.covers(resource));
        if let Some(first) = covering.clone().next()
            && !covering.any(|lock| tx.tokens.contains(&lock.token))
        {
            return Err(Error::Locked(first.path.clone()));
        }
    }
    Ok(())
}

/// Returns an existing lock that conflicts with `new`, if there is one.
pub(crate) fn conflict<'t>(tx: &'t TreeTx, new: &Lock) -> Option<&'t Lock> {
    tx.locks.iter().find(|old| old.conflicts_with(new))
}

/// Adds a lock, which must have no [`conflict`]. Locking a path that does not exist creates an
/// empty file, as WebDAV requires (RFC 4918, section 7.3).
pub(crate) async fn add(tx: &mut TreeTx, lock: &Lock, occupant: Option<&Entry>) -> Result<()> {
    if tx.locks.len() >= MAX_LOCKS {
        return Err(Error::TooLarge { field: "locks", limit: MAX_LOCKS, unit: "locks" });
    }

    if occupant.is_none() {
        let empty = dedup::add_small_content(tx, Bytes::new()).await?;
        files::save(tx, &lock.path, None, empty, None).await?;
    }

    Ok(db::locks::upsert(tx, lock).await?)
}

/// Removes the locks in a subtree that was deleted or moved away. Locks do not move with their
/// files.
pub(crate) async fn forget(tx: &mut TreeTx, path: &FilePath) -> Result<()> {
    if tx.locks.iter().any(|lock| path.contains(&lock.path)) {
        db::locks::delete_subtree(tx, path).await?;
    }
    Ok(())
}
