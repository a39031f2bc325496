//! The hashes of keys and their states. Each shard of a limiter has one table for each plan.
//!
//! Each new key looks for a few idle ones to remove, so there is no background task.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use hashbrown::HashTable;

use crate::convert::convert;
use crate::plan::Plan;
use crate::state::{Algorithm, State};

/// The slots that a new key searches for idle keys. A table that has grown has at most 16/7 slots per key,
/// so the search covers it before half as many new keys have arrived.
const SLOTS_PER_INSERT: usize = 8;

/// The slots to search if there is no room for a new key.
const SLOTS_WHEN_FULL: usize = 128;

#[derive(Clone)]
pub(crate) struct Table {
    pub(crate) plan: Plan,
    /// The time of the current or the last operation.
    pub(crate) time: u64,
    entries: HashTable<(u64, State)>,
    /// The state that all keys without room share. Only that of the first shard is used.
    pub(crate) overflow: State,
    /// The number of keys that the plan has in all shards.
    keys: Arc<AtomicUsize>,
    pub(crate) max_keys: usize,
    /// Where the search for idle keys continues.
    next_slot: usize,
}

impl Table {
    /// Creates an empty table. Its clones hold at most `max_keys` keys together.
    pub(crate) fn new(plan: Plan, max_keys: usize) -> Self {
        let (entries, overflow) = (HashTable::new(), State::Unused);
        Self { plan, time: 0, entries, overflow, keys: Arc::default(), max_keys, next_slot: 0 }
    }

    /// Returns the plan, the state of a known key, and the time.
    #[inline]
    pub(crate) fn find(&mut self, hash: u64) -> Option<(&Plan, &mut State, u64)> {
        let (_, state) = self.entries.find_mut(hash, |entry| entry.0 == hash)?;
        Some((&self.plan, state, self.time))
    }

    /// Calls `change` with the state of a new key. Returns `None` if there is no room.
    #[cold]
    pub(crate) fn update_new<R>(
        &mut self,
        hash: u64,
        change: impl Fn(&Plan, &mut State, u64) -> R,
    ) -> Option<R> {
        let now = self.time;
        let is_full = self.keys.load(Relaxed) >= self.max_keys;
        self.remove_idle(if is_full { SLOTS_WHEN_FULL } else { SLOTS_PER_INSERT }, now);
        if self.keys.fetch_add(1, Relaxed) >= self.max_keys {
            self.keys.fetch_sub(1, Relaxed);
            return None;
        }
        let mut state = State::Unused;
        let result = change(&self.plan, &mut state, now);
        if self.plan.is_idle(&mut state, now) {
            self.keys.fetch_sub(1, Relaxed);
        } else {
            self.entries.insert_unique(hash, (hash, state), |entry| entry.0);
        }
        Some(result)
    }

    fn remove_idle(&mut self, slots: usize, now: u64) {
        let all_slots = self.entries.num_buckets();
        for _ in 0..slots.min(all_slots) {
            self.next_slot = (self.next_slot + 1) % all_slots;
            if let Ok(mut entry) = self.entries.get_bucket_entry(self.next_slot)
                && self.plan.is_idle(&mut entry.get_mut().1, now)
            {
                entry.remove();
                self.keys.fetch_sub(1, Relaxed);
            }
        }
        // Release the memory of a flood of keys.
        if self.entries.len().max(8) < all_slots / 8 {
            self.entries.shrink_to_fit(|entry| entry.0);
        }
    }

    pub(crate) fn remove(&mut self, hash: u64) -> bool {
        let Ok(entry) = self.entries.find_entry(hash, |entry| entry.0 == hash) else {
            return false;
        };
        entry.remove();
        self.keys.fetch_sub(1, Relaxed);
        true
    }

    /// Takes over the requests of each key of `old`. Of two states of a key, the one with fewer tokens stays.
    fn inherit(&mut self, old: &mut Self, now: u64) {
        let merge = |ours: &mut State, theirs: &mut State| {
            let mut theirs = convert(&old.plan, &self.plan, theirs, now);
            let left = |state| self.plan.decide(state, now, 0).remaining();
            if matches!(ours, State::Unused) || left(&mut theirs) < left(&mut *ours) {
                *ours = theirs;
            }
        };
        for (hash, state) in &mut old.entries {
            if old.plan.is_idle(state, now) {
                continue;
            }
            let entry = self.entries.entry(*hash, |entry| entry.0 == *hash, |entry| entry.0);
            let mut entry = entry.or_insert_with(|| {
                self.keys.fetch_add(1, Relaxed);
                (*hash, State::Unused)
            });
            merge(&mut entry.get_mut().1, state);
        }
        merge(&mut self.overflow, &mut old.overflow);
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let states: usize = self.entries.iter().map(|(_, state)| state.heap_bytes()).sum();
        size_of::<Self>() + self.entries.allocation_size() + states
    }
}

/// Returns the table of the plan `name`, or that of the first plan.
#[inline]
pub(crate) fn of_plan<'a>(tables: &'a mut [Table], name: Option<&str>) -> &'a mut Table {
    &mut tables[name.and_then(|name| position(tables, name)).unwrap_or(0)]
}

fn position(tables: &[Table], name: &str) -> Option<usize> {
    tables.iter().position(|table| table.plan.name() == name)
}

/// Returns the new tables of a shard: a clone of `empty`, which has one table for each new plan, with the counts of `old`.
pub(crate) fn reconfigured(old: &mut [Table], empty: &[Table], now: u64) -> Vec<Table> {
    let mut tables = empty.to_vec();
    for (index, table) in tables.iter_mut().enumerate() {
        table.time = now;
        let same = position(old, table.plan.name());
        if let Some(same) = same {
            table.inherit(&mut old[same], now);
        }
        // The first plan and new plans can get the clients of the old first plan and of removed plans.
        if index == 0 || same.is_none() {
            for (source, old) in old.iter_mut().enumerate() {
                if Some(source) != same
                    && (source == 0 || position(empty, old.plan.name()).is_none())
                {
                    table.inherit(old, now);
                }
            }
        }
    }
    tables
}
