//! The results for `put_and_flush`. Each caller is known by the sequence number of its flush.
//!
//! A caller is added together with its change, so the queue need not remember finished changes. Its
//! result is fixed when that change finishes, so later changes of the key cannot alter it.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::mem;

use ahash::RandomState;

use super::error::WriteError;

pub(super) struct Receipts<K> {
    /// For each key and caller, the index of the change that it waits for. Indexes count the
    /// accepted changes, so a change that replaces another has a higher one, and stands in for it.
    waiting: HashMap<K, BTreeMap<u64, u64>, RandomState>,
    results: HashMap<u64, Result<(), WriteError>, RandomState>,
    to_wake: Vec<u64>,
}

impl<K> Receipts<K> {
    pub(super) fn new() -> Self {
        Self { waiting: HashMap::default(), results: HashMap::default(), to_wake: Vec::new() }
    }

    pub(super) fn has_result(&self, flush: u64) -> bool {
        self.results.contains_key(&flush)
    }

    /// Returns the callers with new results.
    pub(super) fn take_to_wake(&mut self) -> Vec<u64> {
        mem::take(&mut self.to_wake)
    }
}

impl<K: Hash + Eq> Receipts<K> {
    pub(super) fn add(&mut self, key: K, flush: u64, index: u64) {
        self.waiting.entry(key).or_default().insert(flush, index);
    }

    /// Answers the callers that wait for the change with this `index`, or for one that it replaced.
    pub(super) fn finish(&mut self, key: &K, index: u64, result: &Result<(), WriteError>) {
        let Some(waiting) = self.waiting.get_mut(key) else { return };
        while let Some(first) = waiting.first_entry().filter(|it| *it.get() <= index) {
            let (flush, _) = first.remove_entry();
            self.results.insert(flush, result.clone());
            self.to_wake.push(flush);
        }

        if waiting.is_empty() {
            self.waiting.remove(key);
        }
    }

    /// Forgets a caller, and returns its result.
    pub(super) fn remove(&mut self, key: &K, flush: u64) -> Result<(), WriteError> {
        if let Some(result) = self.results.remove(&flush) {
            return result;
        }

        if let Some(waiting) = self.waiting.get_mut(key) {
            waiting.remove(&flush);
            if waiting.is_empty() {
                self.waiting.remove(key);
            }
        }
        Err(WriteError::Unconfirmed)
    }
}
