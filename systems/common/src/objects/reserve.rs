//! Stops uploads before the disk is full, so that the database can still write.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{ObjectError, Result, blocking};
use crate::disk;

#[derive(Debug)]
pub(super) struct Reserve {
    bytes: u64,
    /// The total size of the writes in progress, which the disk's free space may not reflect yet.
    claimed: AtomicU64,
}

/// Disk space that is set aside for one write, until this value is dropped.
pub(super) struct Claim<'a> {
    reserve: &'a Reserve,
    bytes: u64,
}

impl Reserve {
    pub(super) fn new(bytes: u64) -> Self {
        Self { bytes, claimed: AtomicU64::new(0) }
    }

    /// Sets aside `bytes` for a write. Returns an error if this write and those in progress would
    /// leave less than the reserve free.
    pub(super) async fn claim(&self, directory: &Path, bytes: u64) -> Result<Claim<'_>> {
        let others = self.claimed.fetch_add(bytes, Ordering::SeqCst);
        let claim = Claim { reserve: self, bytes };

        let directory = directory.to_owned();
        let free = blocking(move || disk::free_bytes(&directory)).await?;
        if free.saturating_sub(others + bytes) < self.bytes {
            return Err(ObjectError::DiskFull { free, reserve: self.bytes });
        }

        Ok(claim)
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.reserve.claimed.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}
