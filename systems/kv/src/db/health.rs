//! The health of the disk. A node can still answer heartbeats while its disk hangs, so it has to
//! detect and report disk faults itself.

use std::fmt::{self, Display};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use common::Error;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The time after which a write to the disk counts as hung. A busy disk can take a few seconds for
/// an `fsync`.
pub(crate) const DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a node's disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum DiskState {
    Ok,
    /// The free space has fallen below the minimum that the node keeps in reserve. Reads still
    /// work, and so do deletions and repairs as long as enough of the reserve is left.
    Full,
    /// A write has not returned within [`DISK_TIMEOUT`].
    Hung,
    /// A read or a write has failed. The state lasts until a restart, which checks all records.
    Failed,
}

impl DiskState {
    /// Returns whether the node can act as a replica. A node with a full disk still can. The disks
    /// of a cluster tend to fill up together, so if such nodes counted as down, nobody could read
    /// or delete.
    pub(crate) fn is_usable(self) -> bool {
        matches!(self, Self::Ok | Self::Full)
    }
}

impl Display for DiskState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Ok => "the disk works",
            Self::Full => "the disk is full",
            Self::Hung => "the disk hangs",
            Self::Failed => "the disk has failed",
        })
    }
}

/// The health of a disk, as observed from its reads and writes.
#[derive(Default)]
pub(crate) struct Health {
    failure: OnceLock<String>,
    is_full: AtomicBool,
    /// When each of the running writes began.
    writes: Mutex<Vec<Instant>>,
}

impl Health {
    pub(crate) fn state(&self) -> DiskState {
        if self.failure.get().is_some() {
            DiskState::Failed
        } else if self.writes.lock().iter().any(|start| start.elapsed() > DISK_TIMEOUT) {
            DiskState::Hung
        } else if self.is_full.load(Ordering::Relaxed) {
            DiskState::Full
        } else {
            DiskState::Ok
        }
    }

    /// Returns what is wrong with the disk, if anything.
    pub(crate) fn problem(&self) -> Option<String> {
        match (self.state(), self.failure.get()) {
            (DiskState::Ok, _) => None,
            (state, None) => Some(state.to_string()),
            (state, Some(error)) => Some(format!("{state} ({error}); restart the node")),
        }
    }

    /// Returns an error if the disk hangs or has failed.
    pub(crate) fn ensure_usable(&self) -> Result<(), Error> {
        let state = self.state();
        if state.is_usable() { Ok(()) } else { Err(state.to_string().into()) }
    }

    pub(super) fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Runs a write, and tracks whether it hangs or fails.
    pub(super) fn watch(&self, write: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        let start = Instant::now();
        self.writes.lock().push(start);
        let result = self.check(write());

        let mut writes = self.writes.lock();
        if let Some(index) = writes.iter().position(|other| *other == start) {
            writes.swap_remove(index);
        }
        result
    }

    /// Marks the disk as failed if `result` is an error, and passes the result on.
    pub(super) fn check<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.inspect_err(|error| _ = self.failure.set(error.to_string()))
    }
}
