use std::sync::Arc;

use super::state::State;
use super::{Checkpoint, Suggester};
use crate::error::{BuildError, SwapError};
use crate::index::Index;
use crate::weight::Weight;

impl<B: AsRef<[u8]>, W: Weight> Suggester<B, W> {
    /// Builds a new index with all changes, and returns it with the checkpoint for its
    /// [`swap`](Self::swap). This takes as long as a build from sorted strings, but blocks nobody.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_trie as trie; }
    /// use voussoir::trie::{Index, Suggester};
    ///
    /// let suggest = Suggester::new(Index::build([("rust", 10)])?);
    /// suggest.upsert("ruby", 20)?;
    ///
    /// let (index, checkpoint) = suggest.compact()?;
    /// suggest.swap(index, checkpoint)?;
    /// assert_eq!((suggest.reader().len(), suggest.reader().changes()), (2, 0));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`BuildError::TooLarge`] if the new index would be too large.
    #[allow(clippy::type_complexity, reason = "an alias would hide the types from the reader")]
    pub fn compact(&self) -> Result<(Index<Vec<u8>, W>, Checkpoint<W>), BuildError> {
        let mut journals = self.shared.journals.lock();
        let checkpoint = journals.start_compaction();
        let reader = self.reader();
        drop(journals);

        Ok((reader.compact()?, checkpoint))
    }

    /// Starts recording changes, so that they are not lost when you [`swap`](Self::swap) in an
    /// index that you build yourself, for example from your database.
    ///
    /// Call this at the moment when you take the snapshot of your data. If an
    /// [increase](Self::increase) happens after the checkpoint but is also included in your
    /// snapshot, it is counted twice.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_trie as trie; }
    /// use voussoir::trie::{Index, Suggester};
    ///
    /// let suggest = Suggester::new(Index::build([("rust", 10)])?);
    /// let checkpoint = suggest.checkpoint();
    /// suggest.increase("rust", 1)?;
    ///
    /// suggest.swap(Index::build([("rust", 50)])?, checkpoint)?;
    /// assert_eq!(suggest.reader().get("rust").unwrap().weight(), 51);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn checkpoint(&self) -> Checkpoint<W> {
        self.shared.journals.lock().start()
    }

    /// Applies the changes made since `checkpoint` to `index`, and then makes it the suggester's
    /// index, atomically.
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
    /// | Call made since the checkpoint | Effect on the new index |
    /// |---|---|
    /// | [`remove`](Self::remove) | removes the string, even if the old index did not have it |
    /// | [`increase`](Self::increase) | adds to the string's weight in the new index |
    /// | [`upsert`](Self::upsert) | sets the weight, and keeps the payload from the new index |
    /// | [`upsert_with_payload`](Self::upsert_with_payload) | sets both the weight and the payload |
    /// | [`update`](Self::update), [`update_with_payload`](Self::update_with_payload) | sets or removes what the closure returned at the time |
    ///
    /// To discard all changes instead, pass a checkpoint that you have only just created. It is
    /// safe to [compact](Self::compact) while you are building another index.
    ///
    /// Writers wait during the swap, whose time is proportional to the number of changed strings.
    ///
    /// # Errors
    ///
    /// Returns a [`SwapError`] if the index or the checkpoint does not fit this suggester.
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
        journals.check(&checkpoint)?;
        // Unlike the fold, terms can be added by another swap, so compare them under the lock.
        if self.shared.state.load().has_terms() && !state.has_terms() {
            return Err(SwapError::MissingTerms);
        }

        journals.record_swap(&checkpoint);
        checkpoint.replay(|key, change| {
            state.apply(key, change);
        });
        let old = self.shared.state.swap(Arc::new(state));
        drop(journals);

        // Drop the old state and the checkpoint after unlocking, so that writers need not wait if
        // this frees their memory.
        drop((old, checkpoint));
        Ok(())
    }
}
