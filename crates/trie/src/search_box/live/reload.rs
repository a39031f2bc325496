//! Replaces all rows, and applies the changes that were made while the new rows were loaded.
//!
//! A compaction keeps the newer segments instead, but that works only over the same rows. Segments
//! omit the removal of a row that they never had, and repeat a row's old names with its new weight,
//! so over new rows they would undo deletions and renames.

use std::collections::BTreeMap;
use std::mem;

use super::{LiveSearchBox, Writer};
use crate::error::BuildError;
use crate::search_box::SearchBox;
use crate::search_box::segment::Name;
use crate::search_box::segments::Segments;

/// A running reload, from [`LiveSearchBox::start_reload`]. Dropping it cancels the reload.
#[derive(Debug)]
#[must_use = "the rows are replaced only when you call `finish`"]
pub struct Reload {
    live: LiveSearchBox,
    /// The key of this reload's journal in [`Writer::reloads`].
    number: u64,
}

impl Reload {
    pub(super) fn start(live: LiveSearchBox) -> Self {
        let mut writer = live.shared.writer.lock();
        writer.started_reloads += 1;
        let number = writer.started_reloads;
        writer.reloads.insert(number, Journal::default());
        drop(writer);

        Self { live, number }
    }

    /// Replaces all rows with `rows`, and applies the changes since the reload started. Does
    /// nothing if a reload that started later has already finished.
    ///
    /// This can take as long as [`SearchBox::build`], so in an async service, call both in
    /// `spawn_blocking`.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`upsert`](LiveSearchBox::upsert).
    pub fn finish(self, rows: SearchBox) -> Result<(), BuildError> {
        let SearchBox { segments: loaded } = rows;
        loaded.prepare_for_changes();

        // Apply most changes without the lock, so that writers wait only for the latest ones.
        let writer = &self.live.shared.writer;
        let Some(journal) = self.take_journal(&mut writer.lock()) else { return Ok(()) };
        let segments = journal.applied_to(&loaded)?;

        let mut writer = writer.lock();
        let Some(journal) = self.take_journal(&mut writer) else { return Ok(()) };
        let segments = journal.applied_to(&segments)?;

        // A running compaction and the earlier reloads have older rows, so cancel them.
        writer.frozen = 0;
        writer.reloads.retain(|&number, _| number > self.number);
        self.live.publish(writer, segments)
    }

    /// Returns the changes so far, or `None` if a later reload has canceled this one.
    fn take_journal(&self, writer: &mut Writer) -> Option<Journal> {
        writer.reloads.get_mut(&self.number).map(mem::take)
    }
}

impl Drop for Reload {
    fn drop(&mut self) {
        // The journal can be large, so free it after unlocking.
        let _journal = self.live.shared.writer.lock().reloads.remove(&self.number);
    }
}

/// A call that changes one row.
#[derive(Clone)]
pub(super) enum Change {
    /// The row's new names. If there are none, the row is removed.
    Names(Vec<Name>),
    Weight(u64),
}

impl Change {
    /// Returns the names of a row that had the `old` ones.
    pub(super) fn applied_to(self, old: &[Name]) -> Vec<Name> {
        match self {
            Self::Names(names) => names,
            Self::Weight(weight) => {
                old.iter().map(|name| Name::new(name.stored.clone(), weight)).collect()
            }
        }
    }
}

/// The changes since a reload started, by id. Those of one row are combined, so a reload that hangs
/// does not use more and more memory while the same rows change.
#[derive(Default)]
pub(super) struct Journal(BTreeMap<u64, Change>);

impl Journal {
    pub(super) fn record(&mut self, id: u64, change: Change) {
        let combined = match self.0.get(&id) {
            Some(Change::Names(names)) => Change::Names(change.applied_to(names)),
            Some(Change::Weight(_)) | None => change,
        };
        self.0.insert(id, combined);
    }

    fn applied_to(self, segments: &Segments) -> Result<Segments, BuildError> {
        // The loaded rows often have a change already, which then must not count toward a rebuild.
        let changed_rows = self.0.into_iter().filter_map(|(id, change)| {
            let old = segments.names_of(id);
            let new = change.applied_to(&old);
            (new != old).then_some((id, new))
        });
        segments.with_rows(&changed_rows.collect::<Vec<_>>())
    }
}
