use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use crate::error::BuildError;
use crate::fold::Fold;
use crate::fuzzy::Fuzzy;
use crate::index::Index;
use crate::overlay::entry::Entry;
use crate::stored::stored;
pub use reader::SuggesterReader;
use state::{Base, State};

/// An index that stays available while its strings change and while it is replaced. Clones share
/// their strings.
///
/// Changes go to an overlay, which is merged into every answer. Readers take a
/// [`reader`](Self::reader) and never wait; writers wait for each other. When the overlay has grown
/// to a few percent of the index, [`compact`](Self::compact) builds one index from both, and
/// [`swap`](Self::swap) puts it in place. Changes made in the meantime are kept.
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use voussoir::trie::{Index, Suggester};
///
/// let suggest = Suggester::new(Index::build([("system", 400), ("sysadmin", 700)])?);
/// suggest.upsert("system design", 1_000)?;
/// suggest.remove("sysadmin")?;
///
/// let reader = suggest.reader(); // does not see later changes
/// let best: Vec<_> = reader.complete("sys").take(10).map(|hit| hit.key()).collect();
/// assert_eq!(best, ["system design", "system"]);
///
/// let (index, epoch) = suggest.compact()?; // takes as long as a build; nobody waits for it
/// suggest.upsert("syslog", 5)?;
/// suggest.swap(index, epoch)?; // keeps "syslog"
/// assert_eq!(suggest.reader().complete("sysl").count(), 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// A change takes O(length + log changes) and copies about 4 kB.
pub struct Suggester<B = Vec<u8>> {
    shared: Arc<Shared<B>>,
    fold: Fold,
    fuzzy: Fuzzy,
}

struct Shared<B> {
    state: ArcSwap<State<B>>,
    /// Held while a new state is made from the current one.
    writing: Mutex<()>,
}

impl<B: AsRef<[u8]>> Suggester<B> {
    /// Creates a suggester from an index.
    pub fn new(index: Index<B>) -> Self {
        let fold = index.fold();
        let state = ArcSwap::from_pointee(State::new(index));
        Self {
            shared: Arc::new(Shared { state, writing: Mutex::new(()) }),
            fold,
            fuzzy: Fuzzy::OFF,
        }
    }

    /// Sets how many typing errors completions tolerate; none by default. Earlier clones keep their setting.
    pub fn fuzzy(mut self, fuzzy: Fuzzy) -> Self {
        self.fuzzy = fuzzy;
        self
    }

    /// Returns a consistent view of the current strings. It includes every change that returned
    /// before this call.
    ///
    /// Takes constant time and never waits.
    pub fn reader(&self) -> SuggesterReader<B> {
        SuggesterReader { state: self.shared.state.load_full(), fuzzy: self.fuzzy }
    }

    /// Adds a string, or changes its weight.
    ///
    /// # Errors
    ///
    /// Returns [`BuildError::TooLong`] if the string or its key is longer than
    /// [`MAX_LEN`](crate::MAX_LEN).
    pub fn upsert(&self, text: &str, weight: u64) -> Result<(), BuildError> {
        self.change(text, |_| Some((weight, None))).map(drop)
    }

    /// Adds a string with a number that its hits carry, or changes both its weight and the number.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`upsert`](Self::upsert).
    pub fn upsert_with_payload(
        &self,
        text: &str,
        weight: u64,
        payload: u64,
    ) -> Result<(), BuildError> {
        self.change(text, |_| Some((weight, Some(payload)))).map(drop)
    }

    /// Adds `by` to the weight of a string, up to `u64::MAX`, and returns the result. A new string
    /// starts at 0.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`upsert`](Self::upsert).
    pub fn increase(&self, text: &str, by: u64) -> Result<u64, BuildError> {
        let weight = self.update(text, |weight| Some(weight.unwrap_or(0).saturating_add(by)))?;
        Ok(weight.unwrap_or(0))
    }

    /// Computes a string's weight from the old one, and returns it. `None` means that there is no
    /// such string.
    ///
    /// Use it for weights that are neither set nor increased, such as those of a
    /// [`Decay`](crate::Decay). Other writers wait while `change` runs, so it must not write to the
    /// same suggester.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`upsert`](Self::upsert).
    pub fn update(
        &self,
        text: &str,
        change: impl FnOnce(Option<u64>) -> Option<u64>,
    ) -> Result<Option<u64>, BuildError> {
        self.change(text, |weight| change(weight).map(|weight| (weight, None)))
    }

    /// Removes a string, and returns whether it was there. Later readers do not see it.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`upsert`](Self::upsert).
    pub fn remove(&self, text: &str) -> Result<bool, BuildError> {
        let mut was_there = false;
        self.change(text, |weight| {
            was_there = weight.is_some();
            None
        })?;
        Ok(was_there)
    }

    /// Computes weight and payload from the old weight, and returns the new weight. A payload of
    /// `None` stays the same.
    fn change(
        &self,
        text: &str,
        change: impl FnOnce(Option<u64>) -> Option<(u64, Option<u64>)>,
    ) -> Result<Option<u64>, BuildError> {
        let key = stored(self.fold, text)?;
        let _writing = self.shared.writing.lock();
        let state = self.shared.state.load();
        let Base { index, shadow } = &*state.base;
        let tree = index.tree();
        let (path, entry) = state.overlay.root.find(&key);
        let base = entry.map_or_else(|| tree.rank_of(&key), |entry| entry.base());
        let old = match (&entry, base) {
            (Some(entry), _) => entry.is_live().then_some((entry.weight, entry.payload)),
            (None, Some(rank)) => Some((tree.weight_of(rank), tree.payloads.get(rank))),
            (None, None) => None,
        };
        let new = change(old.map(|(weight, _)| weight));
        if new.is_none() && old.is_none() {
            return Ok(None);
        }
        let epoch = state.epoch + 1;
        let changed = match new {
            Some((weight, payload)) => {
                let payload = payload.or(old.map(|(_, payload)| payload)).unwrap_or(0);
                Entry::new(weight, payload, epoch, base)
            }
            // Kept even if the index does not have the string: one that is being built from an
            // earlier state may.
            None => Entry::deleted(epoch, base),
        };
        if let (None, Some(rank)) = (&entry, base) {
            shadow.hide(rank, epoch);
        }
        let mut overlay = state.overlay.clone();
        overlay.root.put(&path, &key, changed, entry);
        let len = state.len + usize::from(new.is_some()) - usize::from(old.is_some());
        let (base, since) = (Arc::clone(&state.base), state.since);
        drop(state);
        self.shared.state.store(Arc::new(State { base, overlay, len, epoch, since }));
        Ok(new.map(|(weight, _)| weight))
    }
}

/// A change that panics leaves the old state in place.
impl<B: RefUnwindSafe> RefUnwindSafe for Shared<B> {}

impl<B> Clone for Suggester<B> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), ..*self }
    }
}

impl<B: AsRef<[u8]>> fmt::Debug for Suggester<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Suggester").field(&self.reader()).finish()
    }
}

// Declared last, so that the page of the type begins with the methods of this file.
mod reader;
mod state;
mod swap;
