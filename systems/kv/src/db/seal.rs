//! Detects a data directory that has silently lost writes.
//!
//! A storage engine cannot tell a damaged write-ahead log from one whose last write was torn by a
//! crash, so it drops the rest of the log without an error. The node would then answer reads as if
//! some acknowledged writes had never happened.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::topology::position;

const FILE: &str = "commits";

/// A summary of the database, which each commit writes together with its records.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Seal {
    pub(super) commits: u64,
    /// The sum of every record's [`checksum`]. The sum reveals writes that are missing from the
    /// middle of the write-ahead log.
    pub(super) checksum: u64,
}

/// Returns the checksum of `key` and its `version`, or 0 if `version` is `None`.
pub(super) fn checksum(key: &[u8], version: Option<&[u8]>) -> u64 {
    version.map_or(0, |version| position(&[key, version].concat()))
}

/// A file next to the database that holds the number of commits. If the database has fewer commits
/// than this file says, writes are missing from the end of its write-ahead log.
pub(super) struct Witness(File);

impl Witness {
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(directory.join(FILE))
            .map(Self)
    }

    /// Returns the recorded number of commits. A database with fewer commits has lost writes.
    pub(super) fn read(directory: &Path) -> io::Result<u64> {
        let bytes = fs::read(directory.join(FILE))?;
        Ok(bytes.first_chunk().copied().map_or(0, u64::from_be_bytes))
    }

    /// Records the number of durable commits. No `fsync` is needed: a crash may leave an older,
    /// lower number, but only a number that is too high would wrongly indicate lost writes.
    pub(super) fn record(&mut self, commits: u64) -> io::Result<()> {
        self.0.rewind()?;
        ignore_full_disk(self.0.write_all(&commits.to_be_bytes()))
    }

    /// Syncs the file, which serves as a health check of the disk. Writes a byte after the commit
    /// count first, so that the sync reaches the disk even on an idle node.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.0.seek(SeekFrom::Start(8))?;
        ignore_full_disk(self.0.write_all(b"\n").and_then(|()| self.0.sync_data()))
    }
}

fn ignore_full_disk(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == ErrorKind::StorageFull { Ok(()) } else { Err(error) })
}
