//! The responses of one process. Unlike a cache, the table never evicts: a request would then run twice.

use std::collections::{HashMap, VecDeque};
use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use voussoir_core::{Claim, Clock, IdempotencyStore, Nanos};

use crate::response_future::BoxFuture;

const LIFETIME: Duration = Duration::from_secs(24 * 3600);

/// An estimate of the bytes that the maps and the queue need for one key.
const OVERHEAD: u64 = 512;

/// The memory in which an [`IdempotencyLayer`](crate::IdempotencyLayer) keeps responses for 24 hours.
///
/// The table never drops a response early. If it is full, or if the share of a client is, new keys get status 503.
/// It serves **only one process**, and is empty after a restart. Clones share their responses.
#[derive(Clone)]
pub struct IdempotencyTable {
    entries: Arc<Mutex<Entries>>,
    capacity: u64,
    per_client: u64,
    clock: Clock,
}

/// A client and its key.
type Id = (Arc<str>, Arc<str>);

#[derive(Default)]
struct Entries {
    /// The weight of each key in bytes, and its record unless the request is running.
    by_id: HashMap<Id, (u64, Option<Vec<u8>>)>,
    /// When the records expire, the oldest first.
    expiries: VecDeque<(Nanos, Id)>,
    weight: u64,
    weight_of_client: HashMap<Arc<str>, u64>,
}

/// The entry of a running request. Dropping it stores the record, or frees the key if there is none.
struct Reservation {
    table: IdempotencyTable,
    id: Id,
    record: Option<Vec<u8>>,
}

impl IdempotencyTable {
    /// Creates a table for `capacity` bytes, of which each client may use `per_client`.
    ///
    /// A key counts as its response and about 550 bytes. While its request runs, it reserves room for the
    /// [largest response](crate::IdempotencyLayer::max_response). So by default, a share of 4 MiB holds 63 running
    /// requests, and a share of 64 KiB none.
    pub fn new(capacity: u64, per_client: u64) -> Self {
        Self { entries: Arc::default(), capacity, per_client, clock: Clock::system() }
    }

    /// Sets the clock by which responses expire.
    pub fn clock(self, clock: impl Into<Clock>) -> Self {
        Self { clock: clock.into(), ..self }
    }

    fn reserve(&self, id: Id, weight: u64) -> Claim {
        let (now, mut entries) = (self.clock.now(), self.entries.lock());
        while let Some((_, old)) = entries.expiries.front().filter(|(end, _)| *end <= now).cloned()
        {
            entries.expiries.pop_front();
            entries.remove(&old);
        }
        if let Some((_, record)) = entries.by_id.get(&id) {
            return record.clone().map_or(Claim::Running, Claim::Stored);
        }
        let of_client = entries.weight_of_client.get(&id.0).copied().unwrap_or(0);
        let room = self.capacity.saturating_sub(entries.weight);
        if weight > room.min(self.per_client.saturating_sub(of_client)) {
            return Claim::Unavailable;
        }
        entries.insert(&id, weight, None);
        let mut reservation = Reservation { table: self.clone(), id, record: None };
        Claim::Granted(Box::new(move |record| {
            reservation.record = Some(record);
            drop(reservation);
            Box::pin(ready(()))
        }))
    }
}

impl IdempotencyStore for IdempotencyTable {
    fn claim(&self, client: &str, key: &str, size: usize) -> BoxFuture<Claim> {
        let weight = OVERHEAD.saturating_add(size as u64);
        Box::pin(ready(self.reserve((client.into(), key.into()), weight)))
    }
}

impl Entries {
    fn insert(&mut self, id: &Id, weight: u64, record: Option<Vec<u8>>) {
        self.by_id.insert(id.clone(), (weight, record));
        self.weight += weight;
        *self.weight_of_client.entry(id.0.clone()).or_default() += weight;
    }

    fn remove(&mut self, id: &Id) {
        let Some((weight, _)) = self.by_id.remove(id) else { return };
        self.weight -= weight;
        if let Some(before) = self.weight_of_client.remove(&id.0).filter(|it| *it > weight) {
            self.weight_of_client.insert(id.0.clone(), before - weight);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let (now, mut entries) = (self.table.clock.now(), self.table.entries.lock());
        entries.remove(&self.id);
        if let Some(record) = self.record.take() {
            entries.insert(&self.id, OVERHEAD + record.len() as u64, Some(record));
            entries.expiries.push_back((now.saturating_add(LIFETIME), self.id.clone()));
        }
    }
}

impl fmt::Debug for IdempotencyTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdempotencyTable").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}
