use std::collections::BTreeSet;

use crate::fold::Fold;
use crate::hit::Hit;

/// Adaptors for hits from any source. They are lazy and exact.
///
/// To leave out hits by your own rule, use [`Iterator::filter`].
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use voussoir::trie::{Blocklist, Fold, Hits, Index};
///
/// let mut builder = Index::builder().fold(Fold::CASE);
/// for (text, weight) in [("Paris", 9), ("paris", 7), ("Parma", 6), ("Parka", 5)] {
///     builder.add(text, weight)?;
/// }
/// let index = builder.build()?;
///
/// let blocked = Blocklist::new(Fold::CASE, ["PARKA"]);
/// let hits = index.complete("par").without(&blocked).dedup();
/// assert_eq!(hits.map(|hit| hit.display()).collect::<Vec<_>>(), ["Paris", "Parma"]);
/// # Ok::<(), voussoir::trie::BuildError>(())
/// ```
pub trait Hits<'a>: Iterator<Item = Hit<'a>> + Sized {
    /// Keeps only the best form of each key. Remembers the keys it has returned.
    fn dedup(self) -> impl Iterator<Item = Hit<'a>> {
        let mut seen = BTreeSet::new();
        self.filter(move |hit| seen.insert(hit.key()))
    }

    /// Leaves out blocked strings.
    fn without(self, blocked: &Blocklist) -> impl Iterator<Item = Hit<'a>> {
        self.filter(|hit| !blocked.contains(&hit.display()))
    }
}

impl<'a, I: Iterator<Item = Hit<'a>>> Hits<'a> for I {}

/// Strings that are never shown.
#[derive(Clone, Debug, Default)]
pub struct Blocklist {
    fold: Fold,
    keys: BTreeSet<String>,
}

impl Blocklist {
    /// Creates a list that blocks these strings and all strings that `fold` makes equal to them.
    pub fn new<T: AsRef<str>>(fold: Fold, texts: impl IntoIterator<Item = T>) -> Self {
        Self { fold, keys: texts.into_iter().map(|text| fold.fold(text.as_ref())).collect() }
    }

    /// Returns whether a string is blocked.
    pub fn contains(&self, text: &str) -> bool {
        self.keys.contains(&self.fold.fold(text))
    }
}
