//! A name with keywords is stored twice: by itself, and with the keywords added to its key. The
//! second string displays the same name but is lighter, so no search needs to know about keywords.

use super::{LONGEST_NAME, key_of};
use crate::error::MAX_LEN;
use crate::format::stored::cut;
use crate::format::strings::Ranks;
use crate::format::tree::Tree;

/// How many times lighter a row is if a query needs its keywords.
const DIVISOR: u64 = 4;

/// A key with keywords begins with one of these marks. Folding removes their invisible characters,
/// so no name can imitate a mark. And with three such characters, it is more than two typos away
/// from any query, so the searches for beginnings never get past it.
///
/// The index of a mark is the remainder of the divided weight. Among strings of equal weight, those
/// with keywords therefore come last, and those with a greater remainder before the others.
const MARKS: [&str; DIVISOR as usize] = [
    "\u{e0fff}\u{e0fff}\u{e0fff} ",
    "\u{e0fff}\u{e0fff}\u{e0ffe} ",
    "\u{e0fff}\u{e0fff}\u{e0ffd} ",
    "\u{e0fff}\u{e0fff}\u{e0ffc} ",
];

/// Stands between the key of the name and that of the keywords. The spaces, here and in the marks,
/// keep the invisible character from counting as a symbol of the word beside it.
const BEFORE_KEYWORDS: &str = " \u{e0fff} ";

/// A name in a [`SearchBox`](super::SearchBox), with optional keywords such as a brand, a category,
/// or synonyms. Any string converts into a name without keywords.
///
/// A query can mix words of the name with keywords, and the hit still shows the name:
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use voussoir::trie::{SearchBox, SearchName};
///
/// let sofa = SearchName::with_keywords("Oslo sofa", "Nordvik couch settee");
/// let products = SearchBox::build([(1, sofa, 90), (2, "Wool blanket".into(), 40)])?;
///
/// let hit = products.suggest("oslo couch").next().unwrap();
/// assert_eq!((hit.display(), hit.weight()), ("Oslo sofa".into(), 90));
/// assert_eq!(hit.spans(), [0..4]); // keywords are not highlighted
/// # Ok::<(), voussoir::trie::BuildError>(())
/// ```
///
/// **Do not use private data as keywords.** No hit shows them, but users can find them out letter
/// by letter, by watching whether the row still appears.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[doc(alias = "fields", alias = "synonyms", alias = "tags")]
pub struct SearchName {
    pub(super) name: String,
    keywords: String,
}

impl SearchName {
    /// Creates a name that is also found by the words in the first 4,096 bytes of `keywords`.
    ///
    /// Names that begin with the query still come first. Among [equally
    /// close](super::SearchBox::suggest) matches, one that needs a keyword ranks as if its row had
    /// a quarter of its weight. Keywords cost memory and build time, as the name is stored twice.
    pub fn with_keywords(name: impl AsRef<str>, keywords: impl AsRef<str>) -> Self {
        Self {
            name: trimmed(name.as_ref(), LONGEST_NAME),
            keywords: trimmed(keywords.as_ref(), MAX_LEN),
        }
    }

    /// Returns the key of the second string, if there are keywords. The two parts are cut off
    /// separately, so that a long name leaves room for its keywords.
    pub(super) fn key_with_keywords(&self, name_key: &str) -> Option<String> {
        let join = || [MARKS[0], name_key, BEFORE_KEYWORDS, &key_of(&self.keywords)].concat();
        (!self.keywords.is_empty()).then(join)
    }
}

impl<T: AsRef<str>> From<T> for SearchName {
    fn from(name: T) -> Self {
        Self::with_keywords(name, "")
    }
}

impl From<&Self> for SearchName {
    fn from(name: &Self) -> Self {
        name.clone()
    }
}

/// Splits the key of a string with keywords into the keys of its name and of its keywords.
pub(crate) fn split_key(key: &str) -> Option<(&str, &str)> {
    MARKS.iter().find_map(|mark| key.strip_prefix(mark))?.split_once(BEFORE_KEYWORDS)
}

/// Returns the weight by which `stored` is ranked. If the string has keywords, records the rest of
/// `row_weight` in its mark.
pub(super) fn ranking_weight(stored: &mut [u8], row_weight: u64) -> u64 {
    if !MARKS.iter().any(|mark| stored.starts_with(mark.as_bytes())) {
        return row_weight;
    }

    let mark = MARKS[(row_weight % DIVISOR) as usize];
    stored[..mark.len()].copy_from_slice(mark.as_bytes());
    row_weight / DIVISOR
}

/// The strings of an index that begin with each of the marks.
pub(super) struct MarkedRanks([Option<Ranks>; DIVISOR as usize]);

impl MarkedRanks {
    pub(super) fn of(tree: Tree<'_>) -> Self {
        Self(MARKS.map(|mark| Some(tree.locate(mark.as_bytes())?.ranks)))
    }

    /// Reverses [`ranking_weight`] for the string with `rank`.
    #[inline]
    pub(super) fn row_weight(&self, rank: u32, weight: u64) -> u64 {
        let mark = self.0.iter().position(|ranks| ranks.is_some_and(|ranks| ranks.contains(rank)));
        mark.map_or(weight, |remainder| weight * DIVISOR + remainder as u64)
    }
}

fn trimmed(text: &str, max_len: usize) -> String {
    cut(text.trim_start(), max_len).trim_end().to_owned()
}
