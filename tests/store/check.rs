//! Checks the store's guarantees: a read returns the last acknowledged write or a later one, and
//! never a write that was reported as having had no effect.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::store::Key;

/// A record of what the clients have been told. It deliberately knows nothing about the servers.
#[derive(Default)]
pub(crate) struct Check {
    /// For each key, the highest number among its acknowledged writes.
    acknowledged: BTreeMap<Key, u64>,
    /// The numbers of the writes that had no effect. No two writes have the same number.
    failed: BTreeSet<u64>,
}

#[derive(Debug)]
pub(crate) enum Violation {
    MissedWrite { key: Key, acknowledged: u64, read: Option<u64> },
    VisibleFailedWrite { key: Key, read: u64 },
}

impl Check {
    pub(crate) fn on_acknowledged(&mut self, key: Key, number: u64) {
        let highest = self.acknowledged.entry(key).or_default();
        *highest = number.max(*highest);
    }

    pub(crate) fn on_failed(&mut self, number: u64) {
        self.failed.insert(number);
    }

    pub(crate) fn on_read(&self, key: Key, read: Option<u64>) -> Result<(), Violation> {
        if let Some(read) = read.filter(|number| self.failed.contains(number)) {
            return Err(Violation::VisibleFailedWrite { key, read });
        }

        match self.acknowledged.get(&key) {
            Some(&acknowledged) if read < Some(acknowledged) => {
                Err(Violation::MissedWrite { key, acknowledged, read })
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MissedWrite { key, acknowledged, read } => write!(
                f,
                "write {acknowledged} of key {key} was acknowledged, but a read found {read:?}"
            ),
            Self::VisibleFailedWrite { key, read } => {
                write!(f, "write {read} of key {key} was not stored, but a read found it")
            }
        }
    }
}
