use std::collections::BTreeMap;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::change::{Change, Value};
use crate::error::SwapError;
use crate::weight::Weight;

/// A record of the changes made to a [`Suggester`](crate::Suggester) while you build a new index
/// for [`swap`](crate::Suggester::swap). See [`checkpoint`](crate::Suggester::checkpoint).
///
/// A checkpoint keeps one record for each changed string, however often that string changes.
/// Dropping the checkpoint and all its clones stops the recording and frees the records.
#[derive(Clone)]
#[must_use = "pass it to `swap`; dropping it ends the recording of changes"]
pub struct Checkpoint<W = u64> {
    journal: Arc<Journal<W>>,
}

struct Journal<W> {
    /// The net change to each string, keyed by the string's stored form. It is updated and replayed
    /// only under the suggester's writer lock.
    changes: Mutex<BTreeMap<Box<[u8]>, Change<W>>>,
    /// If the checkpoint belongs to a compaction, the [generation](Journals::generation) at which
    /// that compaction began.
    compacts: Option<u64>,
}

/// No user code runs while `changes` is being modified, so a user's panic cannot leave it half
/// updated.
impl<W> RefUnwindSafe for Journal<W> {}

impl<W: Weight> Checkpoint<W> {
    pub(super) fn replay(&self, mut apply: impl FnMut(&[u8], Change<W>)) {
        for (key, change) in &*self.journal.changes.lock() {
            apply(key, *change);
        }
    }
}

impl<W> fmt::Debug for Checkpoint<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let changes = self.journal.changes.lock().len();
        f.debug_struct("Checkpoint").field("changes", &changes).finish_non_exhaustive()
    }
}

pub(super) struct Journals<W> {
    open: Vec<Weak<Journal<W>>>,
    /// How many times the user has swapped in an index that did not come from `compact`. A
    /// compaction that began in an earlier generation is stale.
    generation: u64,
}

impl<W: Weight> Journals<W> {
    pub(super) fn new() -> Self {
        Self { open: Vec::new(), generation: 0 }
    }

    pub(super) fn start(&mut self) -> Checkpoint<W> {
        self.start_with(None)
    }

    pub(super) fn start_compaction(&mut self) -> Checkpoint<W> {
        self.start_with(Some(self.generation))
    }

    fn start_with(&mut self, compacts: Option<u64>) -> Checkpoint<W> {
        let journal = Arc::new(Journal { changes: Mutex::default(), compacts });
        self.open.retain(|journal| journal.strong_count() > 0);
        self.open.push(Arc::downgrade(&journal));
        Checkpoint { journal }
    }

    /// Records a change, whose `result` is the string's new value, for each remaining checkpoint.
    pub(super) fn record(&mut self, key: &[u8], change: Change<W>, result: Option<Value<W>>) {
        self.open.retain(|journal| {
            let Some(journal) = journal.upgrade() else { return false };
            // For a compaction, record the resulting value instead of the operation. Replaying
            // combined increases would add decayed weights in a different order, which can round
            // differently, and a compaction must not change any weight.
            let change = if journal.compacts.is_some() { Change::Replace(result) } else { change };

            let mut changes = journal.changes.lock();
            match changes.get_mut(key) {
                Some(earlier) => *earlier = earlier.then(change),
                None => drop(changes.insert(key.into(), change)),
            }
            true
        });
    }

    pub(super) fn check(&self, checkpoint: &Checkpoint<W>) -> Result<(), SwapError> {
        let journal = &checkpoint.journal;
        if !self.open.iter().any(|open| open.as_ptr() == Arc::as_ptr(journal)) {
            return Err(SwapError::ForeignCheckpoint);
        }

        if journal.compacts.is_some_and(|generation| generation != self.generation) {
            return Err(SwapError::StaleCompaction);
        }
        Ok(())
    }

    /// Records that the index built for `checkpoint` is swapped in. Unless it is a compaction, this
    /// starts a new generation, which makes all compactions in progress stale.
    pub(super) fn record_swap(&mut self, checkpoint: &Checkpoint<W>) {
        if checkpoint.journal.compacts.is_none() {
            self.generation += 1;
        }
    }
}
