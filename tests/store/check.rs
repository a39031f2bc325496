//! The promise of the store: a read returns the last acknowledged write, or a later one.

use std::collections::BTreeMap;
use std::fmt;

use crate::store::Key;

/// What the clients have been told. The check knows nothing about the servers.
#[derive(Default)]
pub(crate) struct Check {
    /// The highest number among each key's acknowledged writes.
    acknowledged: BTreeMap<Key, u64>,
}

#[derive(Debug)]
pub(crate) struct MissedWrite {
    key: Key,
    acknowledged: u64,
    read: Option<u64>,
}

impl Check {
    pub(crate) fn on_acknowledged(&mut self, key: Key, number: u64) {
        let highest = self.acknowledged.entry(key).or_default();
        *highest = number.max(*highest);
    }

    pub(crate) fn on_read(&self, key: Key, read: Option<u64>) -> Result<(), MissedWrite> {
        match self.acknowledged.get(&key) {
            Some(&acknowledged) if read < Some(acknowledged) => {
                Err(MissedWrite { key, acknowledged, read })
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for MissedWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, acknowledged, read } = self;
        write!(f, "write {acknowledged} of key {key} was acknowledged, but a read found {read:?}")
    }
}
