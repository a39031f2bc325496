//! Tells a bad write from an outage.
//!
//! A failure alone proves nothing, because the store may be down. So a write gets a *strike* only if it fails right
//! after the store has accepted another one. An outage gives a write at most one strike, when it begins. A write is
//! given up when it has enough strikes, and has also kept failing alone for `max_attempts` since the first one.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The strikes that a write needs at first. Three outages would have to begin exactly at its attempts.
const MIN_STRIKES: u32 = 3;

/// Even a store that fails nine calls in ten rarely gives a good write this many.
const MAX_STRIKES: u32 = 64;

/// Names a call of the store that has succeeded just before a failure. Each gives a write at most one strike.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Witness(pub(super) u64);

/// The number of writes of a failed batch that the store has not accepted since. Only the queue's lock holder uses it.
#[derive(Clone)]
pub(super) struct Unwritten(Arc<AtomicUsize>);

impl Unwritten {
    pub(super) fn new(writes: usize) -> Self {
        Self(Arc::new(AtomicUsize::new(writes)))
    }
}

/// The failures of a write.
#[derive(Default)]
pub(super) struct Record {
    /// Failures alone and after a backoff, including those of the values that this one has replaced.
    pub(super) failures: u32,
    /// The count of all failures in the queue after the last of these.
    pub(super) failed_at: u64,
    failures_since_strike: u32,
    strikes: u32,
    /// The strikes of batches with this write. They count once it is the only one left of the original batch.
    batch_strikes: u32,
    pub(super) batch: Option<Unwritten>,
    last_witness: Option<Witness>,
}

impl Record {
    /// Forgets the evidence, because the key has a new value. The backoff stays, or a busy key would never have one.
    pub(super) fn acquit(&mut self) {
        *self = Self { failures: self.failures, ..Self::default() };
    }

    pub(super) fn fail_in_batch(&mut self, witness: Option<Witness>) {
        self.batch_strikes += u32::from(self.is_new(witness));
    }

    /// A trial comes without a backoff, so it does not count as one of `max_attempts`.
    pub(super) fn fail_alone(&mut self, witness: Option<Witness>, is_trial: bool) {
        self.strikes = self.strikes.saturating_add(u32::from(self.is_new(witness)));
        if !is_trial {
            self.failures = self.failures.saturating_add(1);
            let has_strike = u32::from(self.all_strikes() > 0);
            self.failures_since_strike = self.failures_since_strike.saturating_add(has_strike);
        }
    }

    fn all_strikes(&self) -> u32 {
        let is_last = self.batch.as_ref().is_some_and(|batch| batch.0.load(Relaxed) == 1);
        self.strikes.saturating_add(if is_last { self.batch_strikes } else { 0 })
    }

    fn is_new(&mut self, witness: Option<Witness>) -> bool {
        witness.is_some_and(|witness| self.last_witness.replace(witness) != Some(witness))
    }
}

/// Decides when the record of a write is bad enough.
pub(super) struct Judge {
    max_attempts: u32,
    needed_strikes: u32,
}

impl Judge {
    pub(super) fn new(max_attempts: u32) -> Self {
        Self { max_attempts, needed_strikes: MIN_STRIKES.min(max_attempts) }
    }

    pub(super) fn needs_strikes(&self, record: &Record) -> bool {
        record.all_strikes() < self.needed_strikes
    }

    /// Returns whether a write has used up its attempts since the store has last shown that it works.
    pub(super) fn is_hopeless(&self, record: &Record) -> bool {
        record.failures_since_strike >= self.max_attempts
    }

    /// Returns whether a write that has just failed alone is given up.
    pub(super) fn gives_up(&mut self, record: &Record) -> bool {
        let is_bad = self.is_hopeless(record) && !self.needs_strikes(record);
        if is_bad && self.needed_strikes > MIN_STRIKES {
            self.needed_strikes -= 1;
        }
        is_bad
    }

    /// Learns from a write that has succeeded. If it had strikes, the store fails at random, so strikes prove less.
    pub(super) fn note_written(&mut self, record: &Record) {
        let false_strikes = record.strikes.min(self.needed_strikes);
        self.needed_strikes = (3 * false_strikes).clamp(self.needed_strikes, MAX_STRIKES);

        if let Some(batch) = &record.batch {
            batch.0.fetch_sub(1, Relaxed);
        }
    }
}
