//! The data folder: a write-ahead log and sorted tables (`fjall`).
//!
//! ```text
//! position on the ring: 8 bytes   key   →   when this node stored it: 8 bytes   record
//! ```

use std::ops::RangeInclusive;
use std::path::Path;

use bytes::Bytes;
use common::Error;
use fjall::{Database, Guard, Keyspace, KeyspaceCreateOptions, KvSeparationOptions, PersistMode};
use serde::{Deserialize, Serialize};
use voussoir::quorum::DvvSet;

use crate::record::{Record, Records};
use crate::topology::{Members, NodeId, position};

/// The number of records in one message.
pub(crate) const PAGE: usize = 256;

/// The size after which a message takes no more records.
pub(crate) const PAGE_BYTES: usize = 512 << 10;

/// The advice for a folder that cannot be used.
pub(crate) const START_EMPTY: &str = "start the node with an empty folder and --join";

/// The key of [`Saved`]. Change it whenever the format of the folder changes.
const FORMAT: &str = "format 2";

pub(crate) struct Disk {
    db: Database,
    data: Keyspace,
    meta: Keyspace,
}

/// The data that a node stores about itself.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub(crate) node: NodeId,
    pub(crate) members: Members,
    /// When the node was last known to run, in milliseconds since 1970.
    pub(crate) ran: u64,
    /// `false` for a backup, and for an empty folder that may replace a lost one.
    pub(crate) is_complete: bool,
}

impl Disk {
    /// Opens a folder. Also returns what the node has saved, unless the folder is new.
    pub(crate) fn open(folder: &Path) -> Result<(Self, Option<Saved>), Error> {
        let failed = |problem: &str| format!("cannot open {}: {problem}", folder.display());
        let db = Database::builder(folder).open().map_err(|error| match error {
            fjall::Error::Locked => failed("another process uses it"),
            fjall::Error::Io(error) => failed(&error.to_string()),
            error => failed(&format!("the data is damaged ({error}); {START_EMPTY}")),
        })?;
        // Values above 1 KiB are stored apart, so that compactions do not copy them.
        let apart = Some(KvSeparationOptions::default());
        let data =
            db.keyspace("data", || KeyspaceCreateOptions::default().with_kv_separation(apart))?;
        let meta = db.keyspace("meta", KeyspaceCreateOptions::default)?;
        let problem = match meta.get(FORMAT)? {
            Some(saved) => {
                return Ok((Self { db, data, meta }, Some(postcard::from_bytes(&saved)?)));
            }
            None if !meta.is_empty()? => "another version of kv wrote it, in another format",
            None if !data.is_empty()? => "it is a backup that was not completed",
            None => return Ok((Self { db, data, meta }, None)),
        };
        Err(failed(&format!("{problem}; use an empty folder")).into())
    }

    /// Returns the record of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Record>, Error> {
        Ok(self.get_dated(key)?.map(|(_, record)| record))
    }

    /// Returns when the record of a key has last changed here, and the record.
    pub(crate) fn get_dated(&self, key: &[u8]) -> Result<Option<(u64, Record)>, Error> {
        self.data.get(stored_key(key))?.map(|bytes| decode(&bytes)).transpose()
    }

    /// Iterates over all keys and records as they are now. Later writes do not show.
    pub(crate) fn snapshot(&self) -> impl Iterator<Item = Result<(Bytes, Record), Error>> {
        self.data.iter().map(decode_entry)
    }

    /// Returns up to `limit` keys and records of a range of the ring, beginning after the key `after`. Also
    /// returns the last key if there may be more.
    pub(crate) fn range(
        &self,
        range: &RangeInclusive<u64>,
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<(Records, Option<Bytes>), Error> {
        use std::ops::Bound::{Excluded, Included, Unbounded};

        let bytes_of = |position: u64| position.to_be_bytes().to_vec();
        let start =
            after.map_or(Included(bytes_of(*range.start())), |key| Excluded(stored_key(key)));
        let end = range.end().checked_add(1).map_or(Unbounded, |next| Excluded(bytes_of(next)));
        let (mut found, mut bytes) = (Vec::new(), 0);
        for entry in self.data.range::<Vec<u8>, _>((start, end)) {
            let (key, record) = decode_entry(entry)?;
            bytes += key.len() + record.size();
            found.push((key.clone(), record));
            if found.len() == limit || bytes >= PAGE_BYTES {
                return Ok((found, Some(key)));
            }
        }
        Ok((found, None))
    }

    /// Writes records with one `fsync`. An empty record removes its key.
    pub(crate) fn write<'a>(
        &self,
        now: u64,
        records: impl Iterator<Item = (&'a Bytes, &'a Record)>,
    ) -> Result<(), Error> {
        let mut batch = self.db.batch().durability(Some(PersistMode::SyncData));
        for (key, record) in records {
            if record.0.context().is_empty() {
                batch.remove(&self.data, stored_key(key));
            } else {
                let value = [&now.to_be_bytes(), &*record.0.to_bytes()].concat();
                batch.insert(&self.data, stored_key(key), value);
            }
        }
        Ok(batch.commit()?)
    }

    /// Stores what the node must know after a restart.
    pub(crate) fn save(&self, saved: &Saved) -> Result<(), Error> {
        self.meta.insert(FORMAT, postcard::to_allocvec(saved)?)?;
        Ok(self.db.persist(PersistMode::SyncAll)?)
    }
}

fn stored_key(key: &[u8]) -> Vec<u8> {
    [&position(key).to_be_bytes(), key].concat()
}

fn decode(bytes: &[u8]) -> Result<(u64, Record), Error> {
    let (stored, record) = bytes.split_first_chunk().ok_or("a stored record is too short")?;
    Ok((u64::from_be_bytes(*stored), Record(DvvSet::from_bytes(record)?)))
}

fn decode_entry(entry: Guard) -> Result<(Bytes, Record), Error> {
    let (key, value) = entry.into_inner()?;
    let key = key.get(8..).ok_or("a stored key is too short")?;
    Ok((Bytes::copy_from_slice(key), decode(&value)?.1))
}
