//! The reserve of free disk space.
//!
//! Even a deletion has to write to the disk first, so on a completely full disk, nobody could sign
//! in or free up space. To prevent that, ordinary writes stop before the disk is full, and only
//! work inside [`with_reserve`] can use the remaining space.

use std::io;
use std::path::Path;

/// The number of bytes that ordinary database writes leave free. On a disk smaller than 1 GiB, they
/// leave a sixteenth of the disk instead.
pub const RESERVE: u64 = 64 << 20;

tokio::task_local! {
    static MAY_USE_RESERVE: bool;
}

/// Returns the bytes that an unprivileged process can still write to the file system of `path`.
/// Outside of Unix, it returns `u64::MAX`.
///
/// # Errors
///
/// Returns an error if `path` does not exist.
pub fn free_bytes(path: &Path) -> io::Result<u64> {
    #[cfg(unix)]
    {
        let usage = rustix::fs::statvfs(path)?;
        Ok(usage.f_bavail.saturating_mul(usage.f_frsize))
    }
    #[cfg(not(unix))]
    path.metadata().map(|_| u64::MAX)
}

/// Returns how many bytes are reserved on the file system of `path`: [`RESERVE`], or a sixteenth of
/// the file system if that is less.
pub fn reserve_of(path: &Path) -> u64 {
    #[cfg(unix)]
    if let Ok(usage) = rustix::fs::statvfs(path) {
        return RESERVE.min(usage.f_blocks.saturating_mul(usage.f_frsize) / 16);
    }
    RESERVE
}

/// Lets the database writes of `work` use the [`RESERVE`]. Use it for sign-in, revocation, and
/// deletion.
pub fn with_reserve<F: Future>(work: F) -> impl Future<Output = F::Output> {
    MAY_USE_RESERVE.scope(true, work)
}

/// Returns whether the running task is within [`with_reserve`].
pub fn may_use_reserve() -> bool {
    MAY_USE_RESERVE.try_with(|may| *may).unwrap_or(false)
}

/// Passes the current task's permission to use the reserved disk space on to `work`, which may then
/// run in another task.
pub(crate) fn inherit<F: Future>(work: F) -> impl Future<Output = F::Output> {
    MAY_USE_RESERVE.scope(may_use_reserve(), work)
}
