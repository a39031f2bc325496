//! Decides which changes are written when. It does no I/O.
//!
//! Changes have consecutive numbers. A key with pending changes is either ready, in one batch, or waits after a
//! failure. So the changes of a key cannot overtake each other.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;
use std::time::Duration;
use std::{fmt, iter};

use voussoir_core::Nanos;
use voussoir_core::internal::Random;

use super::builder::Options;
use super::store::Write;
use crate::steady_time::SteadyTime;

/// Counts of the changes in a [`WriteBehind`](super::WriteBehind).
///
/// If no change is pending, `accepted` equals `coalesced + written + abandoned`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(default))]
#[non_exhaustive]
pub struct WriteStats {
    /// Keys whose latest change the store has not confirmed yet.
    pub pending: usize,
    /// Changes that were accepted.
    pub accepted: u64,
    /// Changes that were refused because the queue was full.
    pub refused: u64,
    /// Changes that were replaced by a later one before they were written.
    pub coalesced: u64,
    /// Changes that the store has confirmed.
    pub written: u64,
    /// Changes that were given up after their last attempt.
    pub abandoned: u64,
    /// Attempts that failed.
    pub failures: u64,
}

/// A change that was refused because the store is slower than its writers.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("write queue full: {capacity} changes pending")]
#[non_exhaustive]
pub struct QueueFull<K, V> {
    /// The key.
    pub key: K,
    /// The new value, or `None` if the key was to be deleted.
    pub value: Option<V>,
    /// The capacity of the queue.
    pub capacity: usize,
}

/// Shows neither key nor value, because they may be secret.
impl<K, V> fmt::Debug for QueueFull<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QueueFull").field("capacity", &self.capacity).finish_non_exhaustive()
    }
}

/// The next step of a writer.
pub(super) enum Next<K, V> {
    Write(Vec<Write<K, V>>),
    /// Waits for a change of the queue, and at most for this time.
    Wait(Option<Duration>),
    Flushed,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum WriteOutcome {
    Written,
    Failed,
    /// The future was dropped before the store answered. This costs no attempt.
    Canceled,
}

pub(super) struct Queue<K, V> {
    options: Options,
    keys: HashMap<K, Pending<V>>,
    /// The `oldest` change of each key.
    unconfirmed: BTreeSet<Change>,
    ready: BTreeMap<Change, K>,
    /// The keys that wait after a failure, by the end of the wait.
    backing_off: BTreeMap<(Nanos, Change), K>,
    stats: WriteStats,
    time: SteadyTime,
    random: Random,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Change {
    number: u64,
    /// The end of the wait for a full batch.
    due: Nanos,
}

/// The unconfirmed changes of a key.
struct Pending<V> {
    /// The latest value, and its failed attempts.
    value: Option<V>,
    attempts: u32,
    oldest: Change,
    is_in_batch: bool,
    /// The first change that came too late for the running batch.
    after_batch: Option<Change>,
    /// Consecutive failures of all values, which determine the backoff.
    failures: u32,
}

impl<K, V> Queue<K, V> {
    pub(super) fn new(options: Options) -> Self {
        Self {
            options,
            keys: HashMap::new(),
            unconfirmed: BTreeSet::new(),
            ready: BTreeMap::new(),
            backing_off: BTreeMap::new(),
            stats: WriteStats::default(),
            time: SteadyTime::default(),
            random: Random::from_entropy(),
        }
    }

    pub(super) fn stats(&self) -> WriteStats {
        WriteStats { pending: self.keys.len(), ..self.stats }
    }
}

impl<K: Hash + Eq + Clone, V: Clone> Queue<K, V> {
    /// Adds a change. Returns whether the next batch is due earlier than before.
    pub(super) fn push(&mut self, key: K, value: Option<V>) -> Result<bool, QueueFull<K, V>> {
        let capacity = self.options.capacity;
        if self.keys.len() >= capacity && !self.keys.contains_key(&key) {
            self.stats.refused += 1;
            return Err(QueueFull { key, value, capacity });
        }
        let due = self.time.advance(&self.options.clock).saturating_add(self.options.interval);
        let change = Change { number: self.stats.accepted, due };
        self.stats.accepted += 1;
        let Some(pending) = self.keys.get_mut(&key) else {
            self.add_key(key, value, change);
            return Ok([1, self.options.batch_size].contains(&self.ready.len()));
        };
        (pending.value, pending.attempts) = (value, 0);
        if pending.is_in_batch && pending.after_batch.is_none() {
            pending.after_batch = Some(change);
        } else {
            self.stats.coalesced += 1;
        }
        Ok(false)
    }

    /// Returns the latest pending change of a key.
    pub(super) fn get(&self, key: &K) -> Option<&Option<V>> {
        self.keys.get(key).map(|pending| &pending.value)
    }

    /// Returns what a writer does next. A flush passes the number of the changes that it waits for.
    pub(super) fn next(&mut self, flush: Option<u64>) -> Next<K, V> {
        let is_awaited = |change: &Change| flush.is_some_and(|end| change.number < end);
        if flush.is_some() && !self.unconfirmed.first().is_some_and(is_awaited) {
            return Next::Flushed;
        }
        let now = self.time.advance(&self.options.clock);
        while let Some(entry) = self.backing_off.first_entry().filter(|entry| entry.key().0 <= now)
        {
            let ((_, change), key) = entry.remove_entry();
            self.ready.insert(change, key);
        }
        let oldest = self.ready.keys().next();
        let is_full = self.ready.len() >= self.options.batch_size;
        if is_full || oldest.is_some_and(|change| change.due <= now || is_awaited(change)) {
            let size = self.options.batch_size;
            return Next::Write(iter::from_fn(|| self.take_write()).take(size).collect());
        }
        let retry = self.backing_off.keys().next().map(|&(end, _)| end);
        let due = oldest.map(|change| change.due).into_iter().chain(retry).min();
        Next::Wait(due.map(|due| due.saturating_duration_since(now)))
    }

    /// Records the outcome of each write of a batch, and returns the indexes of the writes that are given up.
    pub(super) fn complete(
        &mut self,
        batch: &[Write<K, V>],
        outcome: impl Fn(usize) -> WriteOutcome,
    ) -> Vec<usize> {
        let now = self.time.advance(&self.options.clock);
        // The keys share the random part of their wait, so that they are retried as one batch.
        let jitter = self.random.fraction();
        let mut abandoned = Vec::new();
        for (index, write) in batch.iter().enumerate() {
            let Some((key, mut pending)) = self.keys.remove_entry(&write.key) else { continue };
            let (outcome, newer) = (outcome(index), pending.after_batch.take());
            if outcome == WriteOutcome::Failed {
                self.stats.failures += 1;
                pending.failures = pending.failures.saturating_add(1);
                pending.attempts += u32::from(newer.is_none());
            }
            if outcome == WriteOutcome::Written {
                self.stats.written += 1;
                self.unconfirmed.remove(&pending.oldest);
                if let Some(change) = newer {
                    self.add_key(key, pending.value, change);
                }
            } else if pending.attempts == self.options.max_attempts {
                self.stats.abandoned += 1;
                self.unconfirmed.remove(&pending.oldest);
                abandoned.push(index);
            } else {
                self.stats.coalesced += u64::from(newer.is_some());
                let retry = now.saturating_add(self.backoff(pending.failures, jitter));
                self.backing_off.insert((retry, pending.oldest), key.clone());
                self.keys.insert(key, Pending { is_in_batch: false, ..pending });
            }
        }
        abandoned
    }

    fn add_key(&mut self, key: K, value: Option<V>, oldest: Change) {
        self.ready.insert(oldest, key.clone());
        self.unconfirmed.insert(oldest);
        let pending = Pending {
            value,
            attempts: 0,
            oldest,
            is_in_batch: false,
            after_batch: None,
            failures: 0,
        };
        self.keys.insert(key, pending);
    }

    fn take_write(&mut self) -> Option<Write<K, V>> {
        let (_, key) = self.ready.pop_first()?;
        let pending = self.keys.get_mut(&key)?;
        pending.is_in_batch = true;
        Some(Write { key, value: pending.value.clone(), attempt: pending.attempts + 1 })
    }

    fn backoff(&self, failures: u32, jitter: f64) -> Duration {
        let factor = failures.checked_sub(1).map_or(0, |doublings| 2_u32.saturating_pow(doublings));
        let half = self.options.backoff.saturating_mul(factor).min(self.options.max_backoff) / 2;
        half.saturating_add(half.mul_f64(jitter))
    }
}
