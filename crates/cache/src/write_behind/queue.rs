//! Tracks all changes, from their acceptance until they are written or abandoned. It does no I/O.
//!
//! A key with pending changes is either in the schedule or in one batch, and only its oldest change is sent. So the
//! changes of a key cannot overtake each other.

use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use voussoir_core::Nanos;
use voussoir_core::internal::Random;

use super::admission::Admission;
use super::builder::Options;
use super::error::{AbandonedWrite, FlushError, QueueFull};
use super::pending::{Change, Merge, Pending, Position};
use super::schedule::{Origin, Schedule};
use super::store::{BatchError, Write};
use crate::error::DynError;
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
    /// Changes that were rejected because the queue was full.
    pub rejected: u64,
    /// Changes that were replaced by a later one, or merged with an earlier one, before they were written.
    pub coalesced: u64,
    /// Changes that the store has confirmed.
    pub written: u64,
    /// Changes that were abandoned.
    pub abandoned: u64,
    /// Attempts that failed, counted for each change of a batch.
    pub failures: u64,
}

/// The next step of a writer.
pub(super) enum Next<K, V> {
    Write(Batch<K, V>),
    /// Waits for a change of the queue, and at most for this time.
    Wait(Option<Duration>),
    Flushed,
}

pub(super) struct Batch<K, V> {
    pub(super) writes: Vec<Write<K, V>>,
    origin: Origin,
    follows_success: bool,
    /// The suspects for which this batch is the control.
    tried: Vec<K>,
}

/// What the store did with other writes when one failed.
#[derive(Clone, Copy, PartialEq)]
enum Others {
    Unknown,
    WrittenJustBefore,
    WrittenInSameBatch,
}

/// The state of the queue when a flush began.
#[derive(Clone, Copy)]
pub(super) struct Flush {
    /// The flush waits for the changes with lower numbers.
    end: u64,
    reported: u64,
    failures: u64,
    has_deadline: bool,
}

pub(super) struct Queue<K, V> {
    options: Options,
    merge: Option<Merge<V>>,
    keys: HashMap<K, Pending<V>>,
    /// Each key, by the number of its oldest change.
    unconfirmed: BTreeMap<u64, K>,
    schedule: Schedule<K>,
    admission: Admission,
    /// The changes that were abandoned since the last flush.
    unreported: Vec<AbandonedWrite<K, V>>,
    /// The value of `stats.abandoned` at the end of the last flush.
    reported: u64,
    last_error: Option<Arc<DynError>>,
    stats: WriteStats,
    time: SteadyTime,
    /// Random, so that other queues and later processes have other ids.
    first_id: u64,
}

impl<K, V> Queue<K, V> {
    pub(super) fn new(options: Options, merge: Option<Merge<V>>) -> Self {
        Self {
            merge,
            keys: HashMap::new(),
            unconfirmed: BTreeMap::new(),
            schedule: Schedule::new(options.clone()),
            admission: Admission::new(&options),
            unreported: Vec::new(),
            reported: 0,
            last_error: None,
            stats: WriteStats::default(),
            time: SteadyTime::default(),
            first_id: Random::from_entropy().next_u64(),
            options,
        }
    }

    pub(super) fn stats(&self) -> WriteStats {
        WriteStats { pending: self.keys.len(), ..self.stats }
    }

    pub(super) fn count_refusal(&mut self) {
        self.stats.rejected += 1;
    }

    /// Returns whether a change of a further key is accepted.
    pub(super) fn has_room(&self) -> bool {
        self.admission.accepts(self.keys.len())
    }

    pub(super) fn begin_flush(&self, has_deadline: bool) -> Flush {
        let WriteStats { accepted, failures, .. } = self.stats;
        Flush { end: accepted, reported: self.reported, failures, has_deadline }
    }

    pub(super) fn end_flush(&mut self, flush: Flush) -> Result<(), FlushError<K, V>> {
        let pending = self.unconfirmed.range(..flush.end).count();
        let abandoned = self.stats.abandoned - flush.reported;
        if pending == 0 && abandoned == 0 {
            return Ok(());
        }

        self.reported = self.stats.abandoned;
        let writes = mem::take(&mut self.unreported);
        Err(FlushError { pending, abandoned, writes, last_error: self.last_error.clone() })
    }

    fn now(&mut self) -> Nanos {
        self.time.advance(self.options.clock.now())
    }
}

impl<K: Hash + Eq + Clone, V: Clone> Queue<K, V> {
    /// Adds a change. Returns whether the next batch may be due earlier than before.
    pub(super) fn push(&mut self, key: K, value: Option<V>) -> Result<bool, QueueFull<K, V>> {
        if !self.keys.contains_key(&key) && !self.has_room() {
            return Err(QueueFull { key, value, capacity: self.options.capacity });
        }

        let number = self.stats.accepted;
        let position = Position { number, due: self.now().saturating_add(self.options.interval) };
        let change =
            Change { value, id: self.first_id.wrapping_add(number), position, attempts: 0 };

        let mut is_due_earlier = false;
        match self.keys.get_mut(&key) {
            Some(pending) => self.stats.coalesced += pending.push(change, self.merge.as_ref()),
            None => is_due_earlier = self.add_key(key, Pending::new(change)),
        }
        self.stats.accepted += 1;
        Ok(is_due_earlier)
    }

    /// Returns the pending values of a key in their order. `None` is a deletion.
    pub(super) fn values(&self, key: &K) -> Vec<Option<V>> {
        self.keys.get(key).into_iter().flat_map(Pending::values).cloned().collect()
    }

    /// Returns what a writer does next. Without `may_retry`, it gets no keys that have failed before.
    pub(super) fn next(&mut self, flush: Option<Flush>, may_retry: bool) -> Next<K, V> {
        if flush.is_some_and(|flush| self.is_over(flush)) {
            return Next::Flushed;
        }

        let now = self.now();
        let Some((keys, origin)) =
            self.schedule.take(now, flush.map_or(0, |flush| flush.end), may_retry)
        else {
            let due = self.schedule.next_due(now, may_retry);
            return Next::Wait(due.map(|due| due.saturating_duration_since(now)));
        };

        let writes = keys.into_iter().filter_map(|key| {
            let Change { value, id, attempts, .. } = self.keys.get_mut(&key)?.send();
            Some(Write { key, value: value.clone(), id: *id, attempt: *attempts })
        });
        let writes = writes.collect();
        let follows_success = self.schedule.follows_success(now);
        let tried = if origin == Origin::Control { self.schedule.take_tried() } else { Vec::new() };
        Next::Write(Batch { writes, origin, follows_success, tried })
    }

    /// Records the result of a batch, and returns the abandoned writes.
    pub(super) fn complete(
        &mut self,
        batch: Batch<K, V>,
        result: &Result<(), BatchError<Arc<DynError>>>,
    ) -> Vec<AbandonedWrite<K, V>> {
        let now = self.now();
        let Batch { writes, origin, follows_success, tried } = batch;
        let size = writes.len();
        self.schedule.note_end(origin);

        let mut failed = Vec::new();
        for (index, write) in writes.into_iter().enumerate() {
            match result.as_ref().err().and_then(|error| error.get(index)) {
                Some(error) => failed.push((write, Arc::clone(error))),
                None => self.confirm(write.key),
            }
        }

        self.stats.failures += failed.len() as u64;
        if let Some((_, error)) = failed.last() {
            self.last_error = Some(Arc::clone(error));
        }

        let is_success = failed.len() < size;
        if is_success {
            self.schedule.note_success(now);
        } else {
            self.schedule.note_failure(origin, now);
        }

        for key in tried {
            if let Some(pending) = self.keys.get_mut(&key) {
                pending.record.compare(is_success, self.options.max_attempts);
            }
        }

        let mut abandoned = Vec::new();
        if size > 1 && !is_success {
            self.split(failed.into_iter().map(|(write, _)| write.key).collect());
        } else {
            let others = match (is_success, follows_success) {
                (true, _) => Others::WrittenInSameBatch,
                (false, true) => Others::WrittenJustBefore,
                (false, false) => Others::Unknown,
            };
            for (write, error) in failed {
                abandoned.extend(self.fail_alone(write, error, origin, others));
            }
        }

        self.admission.update(self.keys.len(), is_success, now);
        abandoned
    }

    /// Takes back a batch that was dropped before the store answered. This is not a failure.
    pub(super) fn cancel(&mut self, batch: Batch<K, V>) {
        let now = self.now();
        let mut half = Vec::new();
        self.schedule.note_end(batch.origin);

        for Write { key, .. } in batch.writes {
            let Some(pending) = self.keys.get_mut(&key) else { continue };
            self.stats.coalesced += pending.take_back(self.merge.is_some());
            match batch.origin {
                Origin::Fresh | Origin::Control => {
                    _ = self.schedule.add_fresh(pending.first().position, key);
                }
                Origin::Half => half.push(key),
                Origin::Suspect | Origin::Trial => self.schedule.add_suspect(key, 0, false, now),
            }
        }

        if !half.is_empty() {
            self.schedule.add_half(half);
        }
    }

    /// Returns whether a flush has nothing left to wait for. In a quiet queue, a bad write may lack the controls to
    /// be abandoned. A flush without a deadline tries it once more and then ends, because it would never end otherwise.
    fn is_over(&self, flush: Flush) -> bool {
        let mut awaited =
            self.unconfirmed.range(..flush.end).filter_map(|(_, key)| self.keys.get(key));
        awaited.all(|Pending { record, .. }| {
            !flush.has_deadline
                && record.is_hopeless(self.options.max_attempts)
                && record.failed_at > flush.failures
        })
    }

    fn confirm(&mut self, key: K) {
        self.stats.written += 1;
        self.remove_first_change(key);
    }

    /// Schedules the keys of a failed batch as two halves.
    fn split(&mut self, mut keys: Vec<K>) {
        for key in &keys {
            let Some(pending) = self.keys.get_mut(key) else { continue };
            pending.record.fail_in_batch(self.stats.written);
            self.stats.coalesced += pending.take_back(self.merge.is_some());
        }

        let second = keys.split_off(keys.len() / 2);
        self.schedule.add_half(keys);
        self.schedule.add_half(second);
    }

    /// Schedules a write for another attempt, or abandons and returns it.
    fn fail_alone(
        &mut self,
        write: Write<K, V>,
        error: Arc<DynError>,
        origin: Origin,
        others: Others,
    ) -> Option<AbandonedWrite<K, V>> {
        let now = self.time.now();
        let Write { key, value, attempt, .. } = write;
        let pending = self.keys.get_mut(&key)?;
        let max_attempts = self.options.max_attempts;

        pending.record.failed_at = self.stats.failures;
        if origin == Origin::Trial {
            self.schedule.note_failed_trial(&key);
        } else {
            pending.record.fail_alone(self.stats.written, others != Others::Unknown);
        }
        if others == Others::WrittenInSameBatch {
            pending.record.compare(true, max_attempts);
        }
        self.stats.coalesced += pending.take_back(self.merge.is_some());

        let record = &pending.record;
        if !record.is_bad(max_attempts) {
            self.schedule.add_suspect(key, record.failures, record.is_hopeless(max_attempts), now);
            return None;
        }

        self.remove_first_change(key.clone());
        self.stats.abandoned += 1;

        let abandoned = AbandonedWrite { key, value, attempts: attempt, error };
        if self.unreported.len() < self.options.capacity {
            self.unreported.push(abandoned.clone());
        }
        Some(abandoned)
    }

    fn add_key(&mut self, key: K, pending: Pending<V>) -> bool {
        let position = pending.first().position;
        self.keys.insert(key.clone(), pending);
        self.unconfirmed.insert(position.number, key.clone());
        self.schedule.add_fresh(position, key)
    }

    fn remove_first_change(&mut self, key: K) {
        let Some(pending) = self.keys.remove(&key) else { return };
        self.unconfirmed.remove(&pending.first().position.number);
        if let Some(later) = pending.without_first() {
            self.add_key(key, later);
        }
    }
}
