//! The running loads of a shard.
//!
//! A load may store its value only while it is in this table. Each write of a key discards the loads of that key, so
//! old data cannot return. A key can have several loads, but only one is open for tasks, and one for threads.

use std::borrow::Borrow;
use std::sync::{Arc, OnceLock};
use std::thread::ThreadId;

use hashbrown::HashTable;

use crate::error::SharedResult;
use crate::shared_load::SharedLoad;

pub(crate) struct LoadTable<K, V> {
    loads: HashTable<Load<K, V>>,
    started: u64,
}

struct Load<K, V> {
    id: LoadId,
    key: K,
    access: Access<V>,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) struct LoadId {
    pub(crate) hash: u64,
    number: u64,
}

/// Which callers may join a load, and where they wait for its result.
pub(crate) enum Access<V> {
    Tasks(Arc<SharedLoad<V>>),
    Threads(Arc<BlockingLoad<V>>),
    /// The load is a refresh, or its first caller has left.
    Closed,
}

/// A load that one thread runs while other threads wait.
pub(crate) struct BlockingLoad<V> {
    pub(crate) thread: ThreadId,
    pub(crate) result: OnceLock<SharedResult<V>>,
}

impl<K, V> LoadTable<K, V> {
    pub(crate) fn new() -> Self {
        Self { loads: HashTable::new(), started: 0 }
    }

    pub(crate) fn add(&mut self, hash: u64, key: K, access: Access<V>) -> LoadId {
        self.started += 1;
        let id = LoadId { hash, number: self.started };
        self.loads
            .insert_unique(spread(hash), Load { id, key, access }, |load| spread(load.id.hash));
        id
    }

    pub(crate) fn of_key<Q: Eq + ?Sized>(
        &self,
        hash: u64,
        key: &Q,
    ) -> impl Iterator<Item = &Access<V>>
    where
        K: Borrow<Q>,
    {
        let loads = self.loads.iter_hash(spread(hash));
        loads.filter(move |load| load.key.borrow() == key).map(|load| &load.access)
    }

    pub(crate) fn close(&mut self, id: LoadId) {
        if let Some(load) = self.loads.find_mut(spread(id.hash), |load| load.id == id) {
            load.access = Access::Closed;
        }
    }

    /// Removes a load and returns its key, unless the load was discarded.
    pub(crate) fn remove(&mut self, id: LoadId) -> Option<K> {
        let (load, _) = self.loads.find_entry(spread(id.hash), |load| load.id == id).ok()?.remove();
        Some(load.key)
    }

    /// Like [`Self::remove`], but also discards the earlier loads of the key. Later ones may have read newer data.
    pub(crate) fn finish(&mut self, id: LoadId) -> Option<K>
    where
        K: Eq,
    {
        let key = self.remove(id)?;
        self.discard_where(id.hash, |load| load.id.number < id.number && load.key == key);
        Some(key)
    }

    pub(crate) fn discard<Q: Eq + ?Sized>(&mut self, hash: u64, key: &Q)
    where
        K: Borrow<Q>,
    {
        self.discard_where(hash, |load| load.key.borrow() == key);
    }

    fn discard_where(&mut self, hash: u64, is_outdated: impl Fn(&Load<K, V>) -> bool) {
        while !self.loads.is_empty()
            && let Ok(load) = self.loads.find_entry(spread(hash), &is_outdated)
        {
            load.remove();
        }
    }

    pub(crate) fn discard_all(&mut self) {
        self.loads = HashTable::new();
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.loads.allocation_size()
    }
}

/// hashbrown uses the lowest bits of a hash, which are equal for all keys of a shard.
fn spread(hash: u64) -> u64 {
    hash.rotate_left(32)
}
