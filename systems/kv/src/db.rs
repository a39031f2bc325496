//! The records of a node, with group commit: one `fsync` for many writes.
//!
//! Reads return only what is on the disk. A replica therefore never reports a write that a crash
//! could undo, and the process can safely be killed at any moment.

mod disk;
mod health;
mod metadata;
mod seal;
mod trees;

use std::collections::HashMap;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use common::Error;
use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::timeout;
use voussoir::quorum::MerkleTree;

use crate::record::Record;
use crate::topology::{NodeId, Topology};
pub(crate) use disk::{Disk, PAGE, PAGE_BYTES, START_EMPTY};
pub(crate) use health::{DISK_TIMEOUT, DiskState};
pub(crate) use metadata::{Metadata, MetadataStore, NO_CLUSTER};
use trees::Trees;

/// The minimum time between the starts of two write batches, each of which calls `fsync`. Virtual
/// disks often limit the operations per second. If we synced more often, that throttling would
/// delay some writes by 20 ms.
const SYNC_INTERVAL: Duration = Duration::from_millis(4);

/// The maximum size, in bytes, of the changes that can queue up for a slow disk.
const MAX_QUEUED: usize = 256 << 20;

/// How often to check for free space while a batch does not fit on the disk.
const SPACE_INTERVAL: Duration = Duration::from_millis(250);

/// The store of one node.
pub(crate) struct Store {
    pub(crate) disk: Disk,
    me: NodeId,
    queue: Mutex<Queue>,
    more: Condvar,
    /// The sequence number of the last batch that has reached the disk.
    written: watch::Sender<u64>,
    /// Held while a batch is written to the disk and applied to the trees, so that a tree is never
    /// built or copied while it is one batch behind the disk.
    writing: Mutex<()>,
    trees: Mutex<Option<Trees>>,
    /// The topology version for which the Merkle trees are complete. This mutex is held while the
    /// trees are being built.
    built: Mutex<Option<u64>>,
}

/// Changes that are not on the disk yet.
#[derive(Default)]
struct Queue {
    next: Batch,
    /// The batch that is being written, and its number.
    current: Arc<Batch>,
    number: u64,
    keys: usize,
}

#[derive(Default)]
struct Batch {
    /// For each key, the version that its record had before this batch, and the new record.
    changes: HashMap<Bytes, (Option<Vec<u8>>, Record)>,
    bytes: usize,
    time: u64,
}

impl Store {
    /// Creates the store, and starts one thread that writes batches and one that probes the disk.
    /// `keys` is the number of keys on the disk.
    pub(crate) fn start(disk: Disk, me: NodeId, keys: usize) -> Result<Arc<Self>, Error> {
        let store = Arc::new(Self {
            disk,
            me,
            queue: Mutex::new(Queue { keys, ..Queue::default() }),
            more: Condvar::new(),
            written: watch::Sender::new(0),
            writing: Mutex::default(),
            trees: Mutex::default(),
            built: Mutex::default(),
        });

        let prober = Arc::clone(&store);
        thread::Builder::new().name("probe".to_owned()).spawn(move || prober.disk.probe())?;
        let writer = Arc::clone(&store);
        thread::Builder::new().name("store".to_owned()).spawn(move || writer.write_batches())?;
        Ok(store)
    }

    /// Returns the number of keys, including those that have expired.
    pub(crate) fn keys(&self) -> usize {
        self.queue.lock().keys
    }

    /// Changes the record of a key. Returns the result of `change`, and the number of the batch
    /// that will write the record. That number is 0 if the record is unchanged and already on the
    /// disk.
    pub(crate) fn update<T>(
        &self,
        key: &Bytes,
        now: u64,
        change: impl FnOnce(&mut Record) -> T,
    ) -> Result<(T, u64), Error> {
        self.disk.health.ensure_usable()?;
        let Queue { next, current, number, keys } = &mut *self.queue.lock();
        if next.bytes > MAX_QUEUED {
            return Err("too many writes wait for the disk".into());
        }

        let (old, batch) = match (next.changes.get(key), current.changes.get(key)) {
            (Some((_, record)), _) => (record.clone(), *number + 1),
            (None, Some((_, record))) => (record.clone(), *number),
            (None, None) => (self.disk.get(key)?.unwrap_or_default(), 0),
        };

        let mut record = old.clone();
        let result = change(&mut record);
        if record == old {
            return Ok((result, batch));
        }

        if record.exists() && !self.disk.has_space_for_repairs() {
            return Err(DiskState::Full.to_string().into());
        }

        *keys = *keys + usize::from(record.exists()) - usize::from(old.exists());
        next.bytes += key.len() + record.size();
        next.time = next.time.max(now);
        next.changes.entry(key.clone()).or_insert_with(|| (old.version(), old)).1 = record;
        self.more.notify_one();
        Ok((result, *number + 1))
    }

    /// Waits until a batch is on the disk. If this fails, the batch may still be written later.
    pub(crate) async fn durable(&self, batch: u64) -> Result<(), Error> {
        let mut written = self.written.subscribe();
        match timeout(DISK_TIMEOUT, written.wait_for(|written| *written >= batch)).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(self.disk.health.problem().unwrap_or("the disk is too slow".into()).into()),
        }
    }

    /// Returns the Merkle tree of the keys that this node shares with another one.
    pub(crate) async fn tree(
        self: &Arc<Self>,
        topology: Arc<Topology>,
        secret: u128,
        other: &str,
    ) -> Result<MerkleTree, Error> {
        let store = Arc::clone(self);
        let other = other.to_owned();
        let tree = move || {
            let mut built = store.built.lock();
            let version = Some(topology.version);
            if built.take() != version {
                store.build(Trees::new(topology, secret, store.me.clone())?)?;
            }
            *built = version;

            let _writing = store.writing.lock();
            let tree = store.trees.lock().as_ref().and_then(|all| all.by_node.get(&other).cloned());
            Ok(tree.ok_or("the node is not a member")?)
        };

        tokio::task::spawn_blocking(tree).await?
    }

    /// Fills empty Merkle trees from a snapshot of the disk. Writes continue in the meantime, and
    /// apply their changes to the same trees.
    fn build(&self, empty: Trees) -> Result<(), Error> {
        let writing = self.writing.lock();
        let snapshot = self.disk.snapshot();
        *self.trees.lock() = Some(empty);
        drop(writing);

        for entry in snapshot {
            let (key, record) = entry?;
            if let Some(trees) = &mut *self.trees.lock() {
                trees.update(&key, None, record.version().as_deref());
            }
        }
        Ok(())
    }

    /// Writes batches until the disk fails. Everything that arrives during an `fsync` and the pause
    /// after it is in the next batch.
    fn write_batches(&self) {
        let mut queue = self.queue.lock();
        let mut synced = Instant::now();

        loop {
            self.more.wait_while(&mut queue, |queue| queue.next.changes.is_empty());
            let pause = SYNC_INTERVAL.saturating_sub(synced.elapsed());
            MutexGuard::unlocked(&mut queue, || thread::sleep(pause));
            synced = Instant::now();

            let batch = Arc::new(std::mem::take(&mut queue.next));
            queue.current = Arc::clone(&batch);
            queue.number += 1;

            if MutexGuard::unlocked(&mut queue, || self.write(&batch)).is_err() {
                // After a failed `fsync`, the contents of the disk are unknown, so stop writing. A
                // restart verifies the records.
                return;
            }
            queue.current = Arc::default();
            self.written.send_replace(queue.number);
        }
    }

    fn write(&self, batch: &Batch) -> Result<(), Error> {
        while !self.disk.has_space_for(batch.bytes) {
            thread::sleep(SPACE_INTERVAL);
        }

        let _writing = self.writing.lock();
        let changes = batch.changes.iter();
        let changes = changes.map(|(key, (before, record))| (key, before.as_deref(), record));
        self.disk.write(batch.time, changes)?;

        if let Some(trees) = &mut *self.trees.lock() {
            for (key, (before, record)) in &batch.changes {
                trees.update(key, before.as_deref(), record.version().as_deref());
            }
        }
        Ok(())
    }
}
