use std::sync::Arc;

use super::state::State;
use super::{Checkpoint, Suggester};
use crate::error::{BuildError, SwapError};
use crate::index::Index;
use crate::weight::Weight;

impl<B: AsRef<[u8]>, W: Weight> Suggester<B, W> {
    /// Builds one index from the current index and its changes. Returns it with a checkpoint, as
    /// [`swap`](Self::swap) takes them.
    ///
    /// Takes as long as a build from sorted strings. Readers and writers do not wait for it.
    ///
    /// # Errors
    ///
    /// Returns [`BuildError::TooLarge`] if the index would be too large.
    #[allow(clippy::type_complexity, reason = "an alias would hide the types from the reader")]
    pub fn compact(&self) -> Result<(Index<Vec<u8>, W>, Checkpoint<W>), BuildError> {
        let mut journals = self.shared.journals.lock();
        let checkpoint = journals.start_compaction();
        let reader = self.reader();
        drop(journals);

        Ok((reader.compact()?, checkpoint))
    }

    /// Starts recording changes, so that they survive the [`swap`](Self::swap) to an index from
    /// elsewhere.
    ///
    /// Call it at the moment when you take the snapshot of your data. An [increase](Self::increase)
    /// that follows the checkpoint and is also in the snapshot counts twice.
    pub fn checkpoint(&self) -> Checkpoint<W> {
        self.shared.journals.lock().start()
    }

    /// Replaces the index, and applies the changes since `checkpoint` to the new one. Readers see
    /// either the old or the new index.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_trie as trie; }
    /// use voussoir::trie::{Index, Suggester};
    ///
    /// let suggest = Suggester::new(Index::build([("old", 1)])?);
    ///
    /// let checkpoint = suggest.checkpoint();
    /// let tonight = Index::build([("new", 300), ("spam", 900)])?; // takes a while, and meanwhile:
    /// suggest.increase("new", 1)?;
    /// suggest.remove("spam")?;
    /// suggest.swap(tonight, checkpoint)?;
    ///
    /// let reader = suggest.reader();
    /// let all: Vec<_> = reader.complete("").map(|hit| (hit.key(), hit.weight())).collect();
    /// assert_eq!(all, [("new".into(), 301)]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// | Call since the checkpoint | Effect on the new index |
    /// |---|---|
    /// | [`remove`](Self::remove) | removes the string, even if the old index did not have it |
    /// | [`increase`](Self::increase) | adds to the weight that the new index has |
    /// | [`upsert`](Self::upsert) | sets the weight, and keeps the payload that the new index has |
    /// | [`upsert_with_payload`](Self::upsert_with_payload) | sets both |
    /// | [`update`](Self::update), [`update_with_payload`](Self::update_with_payload) | that of an upsert or a removal with the result; the closure does not run again |
    ///
    /// You can [compact](Self::compact) while another index is being built. To discard all changes,
    /// pass a new checkpoint.
    ///
    /// Complexity: O(strings that changed since the checkpoint). Writers wait for that long.
    ///
    /// # Errors
    ///
    /// Returns [`SwapError::FoldMismatch`] if the index folds differently,
    /// [`SwapError::ForeignCheckpoint`] if the checkpoint is from another suggester, and
    /// [`SwapError::StaleCompaction`] if a compacted index would undo the swap to an index from
    /// elsewhere.
    pub fn swap<C: Into<B>>(
        &self,
        index: Index<C, W>,
        checkpoint: Checkpoint<W>,
    ) -> Result<(), SwapError> {
        let index: Index<B, W> = index.into_index();
        if index.fold() != self.fold {
            return Err(SwapError::FoldMismatch { expected: self.fold, found: index.fold() });
        }
        let mut state = State::new(index);

        let mut journals = self.shared.journals.lock();
        journals.admit(&checkpoint)?;
        checkpoint.replay(|key, change| {
            state.apply(key, change);
        });
        let old = self.shared.state.swap(Arc::new(state));
        drop(journals);

        // Writers need not wait until these are freed.
        drop((old, checkpoint));
        Ok(())
    }
}
