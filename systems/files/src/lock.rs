//! A WebDAV write lock.

use std::time::Duration;

use crate::ids::LockToken;
use crate::path::FilePath;

#[derive(Clone, Debug)]
pub(crate) struct Lock {
    pub(crate) token: LockToken,
    /// The path that was locked, which RFC 4918 calls the lock root.
    pub(crate) path: FilePath,
    pub(crate) is_shared: bool,
    /// Whether the lock also covers everything below its root.
    pub(crate) is_deep: bool,
    /// The client's description of itself, from the `owner` XML element, or an empty string.
    pub(crate) holder: String,
    /// The time until the lock expires.
    pub(crate) timeout: Duration,
}

impl Lock {
    pub(crate) fn covers(&self, path: &FilePath) -> bool {
        self.path == *path || (self.is_deep && self.path.contains(path))
    }

    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        let overlaps = self.covers(&other.path) || other.covers(&self.path);
        overlaps && !(self.is_shared && other.is_shared)
    }
}
