//! The disk of a node: a write-ahead log and sorted tables (`fjall`), with one `fsync` for many writes.
//!
//! Reads return only what is on the disk. A replica therefore never reports a write that a crash could
//! take back.

use std::collections::{BTreeMap, HashMap};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, KvSeparationOptions, PersistMode};
use parking_lot::{Condvar, Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use voussoir::quorum::{ActorId, DvvSet, MerkleTree, View};

use crate::Error;
use crate::cluster::{Cluster, NodeId, Topology, position};
use crate::item::Record;
use crate::node::millis;

/// 4,096 leaves for each pair of nodes.
const TREE_DEPTH: u8 = 3;

/// The shortest time between two `fsync`. Virtual disks often limit the number of operations per second. With
/// more of them, some writes would wait for 20 ms.
const SYNC_INTERVAL: Duration = Duration::from_millis(4);

/// The approximate size of a list of records, which must fit into a message.
const MAX_BYTES: usize = 4 << 20;

/// Keys and their records.
pub(crate) type Records = Vec<(Bytes, Record)>;

/// The store of one node.
pub(crate) struct Store {
    db: Database,
    /// A key is stored under its position on the ring and itself, so that ranges of the ring are together.
    data: Keyspace,
    meta: Keyspace,
    /// The id under which this node writes.
    pub(crate) actor: ActorId,
    cluster: Arc<Cluster>,
    queue: Mutex<Queue>,
    more: Condvar,
    /// The number of the last batch on the disk.
    written: watch::Sender<u64>,
    trees: Mutex<Trees>,
    /// The number of keys, including those that have expired.
    pub(crate) keys: AtomicUsize,
    /// Has the same secret as all trees.
    empty_tree: MerkleTree,
}

/// Changes that are not on the disk yet.
#[derive(Default)]
struct Queue {
    next: HashMap<Vec<u8>, Change>,
    /// The batch that is being written.
    current: Arc<HashMap<Vec<u8>, Change>>,
    /// The number of the next batch.
    number: u64,
    closed: bool,
}

#[derive(Clone)]
struct Change {
    record: Record,
    hashes: Hashes,
}

/// The hashes of a record before and after a change, for the trees.
type Hashes = [Option<u128>; 2];

/// For each other node, the hashes of the keys that both nodes store. Two nodes agree if their trees do.
#[derive(Default)]
struct Trees {
    /// The version of the topology that says which keys are shared.
    topology: u64,
    by_node: BTreeMap<NodeId, MerkleTree>,
}

/// The data that a node stores about itself.
#[derive(Serialize, Deserialize)]
struct Saved {
    view: View<NodeId>,
    /// When this was saved, in milliseconds since 1970.
    ran: u64,
    /// Whether the node was stopped properly.
    stopped: bool,
}

/// The state of the store when it was opened.
#[derive(Debug)]
pub(crate) struct Opened {
    /// Whether the node was not stopped properly, so that the disk may lack its last writes.
    pub(crate) crashed: bool,
    /// When the node was last running, in milliseconds since 1970, unless it is new.
    pub(crate) ran: Option<u64>,
}

impl Store {
    /// Opens the store in a folder and starts the thread that writes.
    ///
    /// The node gets a new actor id. After a crash or with a restored backup, other nodes may have a write
    /// of this node that its own disk lacks, and the node must not use the number of that write again.
    ///
    /// # Errors
    ///
    /// Returns an error if the folder cannot be used or if the data is damaged.
    pub(crate) fn open(folder: &Path, cluster: Arc<Cluster>) -> Result<(Arc<Self>, Opened), Error> {
        let failed = |error| format!("cannot open {}: {error}", folder.display());
        let db = Database::builder(folder).open().map_err(failed)?;
        // Values above 1 KiB are stored apart, so that compactions do not copy them.
        let separate = || {
            KeyspaceCreateOptions::default()
                .with_kv_separation(Some(KvSeparationOptions::default()))
        };
        let data = db.keyspace("data", separate)?;
        let meta = db.keyspace("meta", KeyspaceCreateOptions::default)?;

        let saved = meta.get("node")?.map(|saved| postcard::from_bytes::<Saved>(&saved));
        let saved = saved.transpose()?;
        let crashed = saved.as_ref().is_some_and(|saved| !saved.stopped);
        if let Some(saved) = &saved {
            cluster.merge(&saved.view);
        }

        let store = Arc::new(Self {
            db,
            data,
            meta,
            actor: ActorId::random(),
            cluster,
            queue: Mutex::default(),
            more: Condvar::new(),
            written: watch::Sender::new(0),
            trees: Mutex::default(),
            keys: AtomicUsize::new(0),
            empty_tree: MerkleTree::new(TREE_DEPTH, *b"keys of voussoir")?,
        });
        store.save(false)?;
        store.each(|_, record| {
            store.keys.fetch_add(record.exists().into(), Ordering::Relaxed);
        })?;
        let writer = Arc::clone(&store);
        thread::Builder::new().name("store".to_owned()).spawn(move || writer.write_batches())?;
        Ok((store, Opened { crashed, ran: saved.map(|saved| saved.ran) }))
    }

    /// Returns the record of a key, as it is on the disk.
    ///
    /// # Errors
    ///
    /// Returns an error if the disk fails or the record is damaged.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<Record>, Error> {
        let bytes = self.data.get(stored_key(key))?;
        Ok(bytes.map(|bytes| DvvSet::from_bytes(&bytes)).transpose()?.map(Record))
    }

    /// Changes the record of a key, and returns the new record and the result of `change`. The change is on
    /// the disk when [`durable`](Self::durable) returns for the same number.
    ///
    /// # Errors
    ///
    /// Returns an error if the disk fails, the record is damaged, or the node is stopping.
    pub(crate) fn update<T>(
        &self,
        key: &[u8],
        change: impl FnOnce(&mut DvvSet<crate::item::Item>) -> T,
    ) -> Result<(T, Record, u64), Error> {
        let stored_key = stored_key(key);
        let mut queue = self.queue.lock();
        if queue.closed {
            return Err("the node is stopping".into());
        }
        let queued = queue.next.get(&stored_key).cloned();
        let (mut record, before, on_disk) = match (queued, queue.current.get(&stored_key)) {
            (Some(change), _) => (change.record, change.hashes[0], false),
            (None, Some(change)) => (change.record.clone(), change.hashes[1], false),
            (None, None) => {
                let record = self.get(key)?;
                let hash = record.as_ref().and_then(|record| self.hash(key, record));
                (record.unwrap_or_else(|| Record(DvvSet::new())), hash, true)
            }
        };
        let old = record.clone();
        let result = change(&mut record.0);
        if record == old && on_disk {
            return Ok((result, record, 0));
        }
        // Adding first keeps the number from passing below zero.
        self.keys.fetch_add(record.exists().into(), Ordering::Relaxed);
        self.keys.fetch_sub(old.exists().into(), Ordering::Relaxed);
        let hashes = [before, self.hash(key, &record)];
        queue.next.insert(stored_key, Change { record: record.clone(), hashes });
        self.more.notify_one();
        Ok((result, record, queue.number + 1))
    }

    /// Calls `visit` for each record.
    fn each(&self, mut visit: impl FnMut(&[u8], &Record)) -> Result<(), Error> {
        for entry in self.data.iter() {
            let (key, record) = entry.into_inner()?;
            visit(key.get(8..).unwrap_or_default(), &Record(DvvSet::from_bytes(&record)?));
        }
        Ok(())
    }

    /// Waits until a change is on the disk.
    pub(crate) async fn durable(&self, change: u64) {
        // The sender lives as long as the store.
        let _ = self.written.subscribe().wait_for(|written| *written >= change).await;
    }

    /// Returns up to `limit` keys and records of a range of the ring, beginning after the key `after`. Also
    /// returns the last key if there may be more.
    ///
    /// # Errors
    ///
    /// Returns an error if the disk fails or a record is damaged.
    pub(crate) fn range(
        &self,
        range: &RangeInclusive<u64>,
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<(Records, Option<Bytes>), Error> {
        let start = range.start().to_be_bytes().to_vec();
        let first = after.map_or(start, |after| [&stored_key(after)[..], &[0]].concat());
        let (mut found, mut bytes) = (Vec::new(), 0);
        for entry in self.data.range(first..) {
            let (key, record) = entry.into_inner()?;
            let (at, key) = key.split_first_chunk().ok_or("a stored key is too short")?;
            if u64::from_be_bytes(*at) > *range.end() {
                break;
            }
            let key = Bytes::copy_from_slice(key);
            bytes += record.len();
            found.push((key.clone(), Record(DvvSet::from_bytes(&record)?)));
            if found.len() == limit || bytes > MAX_BYTES {
                return Ok((found, Some(key)));
            }
        }
        Ok((found, None))
    }

    /// Returns the hashes of the keys that this node shares with another one, and the topology for which
    /// they are valid.
    ///
    /// # Errors
    ///
    /// Returns an error if the disk fails.
    pub(crate) async fn tree(self: &Arc<Self>, node: NodeId) -> Result<(u64, MerkleTree), Error> {
        let store = Arc::clone(self);
        let tree = move || {
            let mut trees = store.trees.lock();
            store.refresh(&mut trees, &store.cluster.topology())?;
            let tree = trees.by_node.get(&node).unwrap_or(&store.empty_tree);
            Ok((trees.topology, tree.clone()))
        };
        tokio::task::spawn_blocking(tree).await?
    }

    /// Stores the members and that the node is running, to know them after a restart.
    ///
    /// # Errors
    ///
    /// Returns an error if the disk fails.
    pub(crate) fn save(&self, stopped: bool) -> Result<(), Error> {
        let view = self.cluster.topology().view.clone();
        let saved = Saved { view, ran: millis(), stopped };
        self.meta.insert("node", postcard::to_allocvec(&saved)?)?;
        Ok(self.db.persist(PersistMode::SyncAll)?)
    }

    /// Writes what is queued and marks the data as complete.
    pub(crate) fn close(&self) {
        let mut queue = self.queue.lock();
        queue.closed = true;
        self.more.notify_one();
        while !queue.next.is_empty() || !queue.current.is_empty() {
            self.more.wait_for(&mut queue, Duration::from_millis(10));
        }
        if let Err(error) = self.save(true) {
            tracing::error!(%error, "cannot mark the data as complete");
        }
    }

    /// Writes batches until the store is closed. Everything that arrives during an `fsync` and the pause
    /// after it is in the next batch.
    fn write_batches(&self) {
        let mut synced = Instant::now();
        loop {
            let mut queue = self.queue.lock();
            while queue.next.is_empty() {
                if queue.closed {
                    return;
                }
                self.more.wait(&mut queue);
            }
            let pause = SYNC_INTERVAL.saturating_sub(synced.elapsed());
            MutexGuard::unlocked(&mut queue, || thread::sleep(pause));
            synced = Instant::now();
            let batch = Arc::new(std::mem::take(&mut queue.next));
            queue.current = Arc::clone(&batch);
            queue.number += 1;
            let number = queue.number;
            drop(queue);
            if let Err(error) = self.write(&batch) {
                // Nothing after this would be safe. After a restart, the other replicas help.
                tracing::error!(%error, "cannot write to the disk");
                std::process::abort();
            }
            self.queue.lock().current = Arc::default();
            self.written.send_replace(number);
        }
    }

    fn write(&self, changes: &HashMap<Vec<u8>, Change>) -> Result<(), Error> {
        let mut batch = self.db.batch().durability(Some(PersistMode::SyncData));
        for (key, change) in changes {
            match change.hashes[1] {
                Some(_) => batch.insert(&self.data, &key[..], change.record.0.to_bytes()),
                None => batch.remove(&self.data, &key[..]),
            }
        }
        // Keep the lock, so that the trees match the data.
        let mut trees = self.trees.lock();
        let topology = self.cluster.topology();
        self.refresh(&mut trees, &topology)?;
        batch.commit()?;
        for (key, change) in changes {
            let position = key.first_chunk().map_or(0, |at| u64::from_be_bytes(*at));
            self.update_trees(&mut trees, &topology, position, change.hashes);
        }
        Ok(())
    }

    /// Calculates the trees again if the members have changed.
    fn refresh(&self, trees: &mut Trees, topology: &Topology) -> Result<(), Error> {
        if trees.topology == topology.version {
            return Ok(());
        }
        trees.by_node.clear();
        self.each(|key, record| {
            let hashes = [None, self.hash(key, record)];
            self.update_trees(trees, topology, position(key), hashes);
        })?;
        trees.topology = topology.version;
        Ok(())
    }

    fn update_trees(&self, trees: &mut Trees, topology: &Topology, at: u64, hashes: Hashes) {
        let owners = topology.owners(at);
        if !owners.contains(&self.cluster.me) {
            return;
        }
        for node in owners.into_iter().filter(|node| *node != self.cluster.me) {
            let tree = trees.by_node.entry(node).or_insert_with(|| self.empty_tree.clone());
            tree.update(at, hashes[0], hashes[1]);
        }
    }

    /// Returns the hash of a record's version, or `None` if the record is empty.
    fn hash(&self, key: &[u8], record: &Record) -> Option<u128> {
        let context = record.0.context();
        (!context.is_empty()).then(|| self.empty_tree.hash(key, &context.to_bytes()))
    }
}

fn stored_key(key: &[u8]) -> Vec<u8> {
    [&position(key).to_be_bytes(), key].concat()
}
