use std::fmt;

use crate::completions::Completions;
use crate::error::OpenError;
use crate::fold::Fold;
use crate::fuzzy::Fuzzy;
use crate::header::{Header, Sections};
use crate::hit::{Hit, Query, Source};
use crate::search::Search;
use crate::stored::stored;
use crate::terms::Terms;
use crate::tree::Tree;
use crate::view::View;

/// An immutable set of strings with weights in one piece of bytes, about 8 bytes per string.
///
/// `B` holds the bytes: a `Vec<u8>`, a `&'static [u8]`, or your memory map.
/// [`from_bytes`](Self::from_bytes) reads only the header; [`verify`](Self::verify) reads
/// everything. A damaged index that was not verified may give wrong answers, but it never panics,
/// loops forever, or reads out of bounds.
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use voussoir::trie::Index;
///
/// let index = Index::build([("system design", 900), ("system", 400), ("sysadmin", 700)])?;
/// let best: Vec<_> = index.complete("syst").map(|hit| hit.key()).collect();
/// assert_eq!(best, ["system design", "system"]);
/// # Ok::<(), voussoir::trie::BuildError>(())
/// ```
#[derive(Clone)]
pub struct Index<B = Vec<u8>> {
    bytes: B,
    header: Header,
}

impl Index {
    pub(crate) fn from_sections(sections: Sections, fold: Fold) -> Self {
        let bytes = sections.join(fold);
        let header = Header::open(&bytes).expect("the header was just written");
        Self { bytes, header }
    }
}

impl<B: AsRef<[u8]>> Index<B> {
    /// Returns the strings that begin with `query`, best first.
    #[inline]
    pub fn complete<'a>(&'a self, query: &'a str) -> Completions<'a> {
        let view = View { tree: self.tree(), fold: self.fold(), over: None };
        Completions::new(view, query, Fuzzy::OFF)
    }

    /// Returns the strings that contain all words of `query` in any order, best first.
    ///
    /// A word is a run of letters and digits with their marks and joiners.
    /// The last word of the query may be unfinished, unless
    /// something else follows it. Typing errors are not tolerated. An index that was built without
    /// [`terms`](crate::IndexBuilder::terms) finds nothing.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_trie as trie; }
    /// use voussoir::trie::Index;
    ///
    /// let mut builder = Index::builder().terms(true);
    /// builder.add("cheap flights to oslo", 7)?;
    /// builder.add("oslo opera", 3)?;
    /// let index = builder.build()?;
    /// let found: Vec<_> = index.search("oslo fli").map(|hit| hit.key()).collect();
    /// assert_eq!(found, ["cheap flights to oslo"]);
    /// # Ok::<(), voussoir::trie::BuildError>(())
    /// ```
    ///
    /// Complexity: O(strings with the rarest complete word).
    pub fn search<'a>(&'a self, query: &'a str) -> Search<'a> {
        let view = View { tree: self.tree(), fold: self.fold(), over: None };
        Search::new(view, self.terms(), query)
    }

    /// Finds a string exactly as it was added.
    pub fn get(&self, text: &str) -> Option<Hit<'_>> {
        let rank = self.tree().rank_of(&stored(self.fold(), text).ok()?)?;
        Some(self.hit(rank))
    }

    /// Opens the bytes of an index without copying them. Reads only the header.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_trie as trie; }
    /// use voussoir::trie::Index;
    ///
    /// let built = Index::build([("a", 1)])?;
    /// let opened = Index::from_bytes(built.as_bytes())?;
    /// opened.verify()?;
    /// assert_eq!(opened.get("a").unwrap().weight(), 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an [`OpenError`] if the bytes are not an index of this format, or not all of one.
    pub fn from_bytes(bytes: B) -> Result<Self, OpenError> {
        let header = Header::open(bytes.as_ref())?;
        Ok(Self { bytes, header })
    }

    /// Checks all bytes against a 64-bit checksum. Reads some gigabytes per second.
    ///
    /// # Errors
    ///
    /// Returns [`OpenError::Content`] if a byte has changed.
    pub fn verify(&self) -> Result<(), OpenError> {
        Header::verify(self.bytes.as_ref())
    }

    /// Returns the bytes, to write them to a file and open them elsewhere.
    pub fn as_bytes(&self) -> &[u8] {
        self.bytes.as_ref()
    }

    /// Returns how the index folds strings and queries.
    pub fn fold(&self) -> Fold {
        self.header.fold
    }

    /// Returns the number of strings.
    pub fn len(&self) -> usize {
        self.header.count as usize
    }

    /// Returns whether the index has no strings.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the size of the index in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.as_bytes().len()
    }

    /// Returns every string, in byte order of the keys.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Hit<'_>> {
        (0..self.header.count).map(|rank| self.hit(rank))
    }

    /// Returns how many strings begin with `prefix`.
    pub fn count(&self, prefix: &str) -> usize {
        let key = self.fold().fold(prefix);
        self.tree().locate(key.as_bytes()).map_or(0, |place| place.ranks.len() as usize)
    }

    #[inline]
    pub(crate) fn tree(&self) -> Tree<'_> {
        Tree::new(&self.header, self.bytes.as_ref())
    }

    pub(crate) fn terms(&self) -> Option<Terms<'_>> {
        Terms::new(&self.header, self.bytes.as_ref())
    }

    pub(crate) fn hit(&self, rank: u32) -> Hit<'_> {
        let tree = self.tree();
        Hit::new(Source::of_rank(&tree, rank), self.fold(), tree.weight_of(rank), Query::None)
    }
}

impl<B> Index<B> {
    /// Converts the owner of the bytes.
    pub(crate) fn into_index<C>(self) -> Index<C>
    where
        B: Into<C>,
    {
        Index { bytes: self.bytes.into(), header: self.header }
    }
}

impl<B: AsRef<[u8]>> fmt::Debug for Index<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first: Vec<String> = self.iter().take(3).map(|hit| hit.display()).collect();
        f.debug_struct("Index")
            .field("len", &self.len())
            .field("fold", &self.fold())
            .field("first", &first)
            .finish_non_exhaustive()
    }
}
