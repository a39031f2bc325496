//! The reserve of free disk space.
//!
//! Even a deletion writes to the disk first. So on a full disk, nobody could sign in or make space. To prevent that,
//! ordinary writes stop before the disk is full, and only work within [`with_reserve`] may use the rest.

use std::io;
use std::path::Path;

/// The bytes that ordinary database writes leave free.
pub const RESERVE: u64 = 64 << 20;

tokio::task_local! {
    static MAY_USE_RESERVE: ();
}

/// Returns the bytes that an unprivileged process can still write to the file system of `path`. Outside of Unix, it
/// returns `u64::MAX`.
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

/// Lets the database writes of `work` use the [`RESERVE`]. Use it for sign-in, revocation, and deletion.
pub fn with_reserve<F: Future>(work: F) -> impl Future<Output = F::Output> {
    MAY_USE_RESERVE.scope((), work)
}

/// Returns whether the running task is within [`with_reserve`].
pub fn may_use_reserve() -> bool {
    MAY_USE_RESERVE.try_with(|()| ()).is_ok()
}
