use std::sync::Arc;

use super::Suggester;
use super::state::{Base, State};
use crate::error::{BuildError, SwapError};
use crate::index::Index;
use crate::overlay::Overlay;

impl<B: AsRef<[u8]>> Suggester<B> {
    /// Builds one index from the current index and its changes. Returns it with the epoch of the
    /// last change that it contains, as [`swap`](Self::swap) takes them.
    ///
    /// Takes as long as a build from sorted strings. Readers and writers do not wait for it.
    ///
    /// # Errors
    ///
    /// Returns [`BuildError::TooLarge`] if the index would be too large.
    pub fn compact(&self) -> Result<(Index, u64), BuildError> {
        let reader = self.reader();
        Ok((reader.compact()?, reader.epoch()))
    }

    /// Replaces the index, and keeps the changes made after `epoch`. Readers see either the old or
    /// the new index.
    ///
    /// To replace the index by one from elsewhere, read the [epoch](crate::SuggesterReader::epoch)
    /// before you collect its strings:
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_trie as trie; }
    /// use voussoir::trie::{Index, Suggester};
    ///
    /// let suggest = Suggester::new(Index::build([("old", 1)])?);
    /// let epoch = suggest.reader().epoch();
    /// suggest.upsert("meanwhile", 2)?;
    /// let tonight = Index::build([("new", 3)])?; // built by another process
    /// suggest.swap(tonight, epoch)?;
    ///
    /// let reader = suggest.reader();
    /// let all: Vec<_> = reader.complete("").map(|hit| hit.key()).collect();
    /// assert_eq!(all, ["new", "meanwhile"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// If you compact while another index is being built, pass the earlier epoch with the compacted
    /// index too. Otherwise the changes since then are only in that index, and the other one can no
    /// longer be swapped in.
    ///
    /// Complexity: O(changes).
    ///
    /// # Errors
    ///
    /// Returns [`SwapError::FoldMismatch`] if the index folds differently, and
    /// [`SwapError::UnknownEpoch`] if changes after `epoch` would be lost.
    pub fn swap<C: Into<B>>(&self, index: Index<C>, epoch: u64) -> Result<(), SwapError> {
        let index: Index<B> = index.into_index();
        let (expected, found) = (self.fold, index.fold());
        if expected != found {
            return Err(SwapError::FoldMismatch { expected, found });
        }
        let _writing = self.shared.writing.lock();
        let state = self.shared.state.load();
        let (oldest, newest) = (state.since, state.epoch);
        if epoch < oldest || epoch > newest {
            return Err(SwapError::UnknownEpoch { epoch, oldest, newest });
        }
        let mut len = index.len();
        let base = Arc::new(Base::new(index));
        let (tree, mut overlay) = (base.index.tree(), Overlay::new(expected));
        for (key, entry) in state.overlay.entries().filter(|(_, entry)| entry.epoch() > epoch) {
            // Deleted strings are kept even if this index does not have them: the next one may.
            let entry = entry.over(tree.rank_of(key));
            len = len.saturating_add_signed(entry.balance());
            if let Some(rank) = entry.base() {
                base.shadow.hide(rank, newest);
            }
            let (path, old) = overlay.root.find(key);
            overlay.root.put(&path, key, entry, old);
        }
        drop(state);
        self.shared.state.store(Arc::new(State {
            base,
            overlay,
            len,
            epoch: newest,
            since: epoch,
        }));
        Ok(())
    }
}
