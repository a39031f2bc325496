use crate::error::BuildError;
use crate::fold::Fold;
use crate::index::Index;
use crate::{stored, terms, write};

/// The treatment of strings that are added more than once.
///
/// Strings with the same key and different displayed forms are different strings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum Duplicates {
    /// Keep the greatest weight with its payload, and the greatest payload among equal weights. The
    /// order of additions does not matter.
    #[default]
    Max,
    /// Add the weights, up to `u64::MAX`, and keep the greatest payload. The order of additions
    /// does not matter.
    Sum,
    /// Keep the first.
    First,
    /// Keep the last.
    Last,
    /// Return an error.
    Refuse,
}

/// Builds an [`Index`] from strings in any order.
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use voussoir::trie::{Duplicates, Fold, Index};
///
/// let mut builder = Index::builder().fold(Fold::ALL).duplicates(Duplicates::Sum);
/// builder.add("Zürich", 30)?;
/// builder.add_with_payload("Zug", 12, 6300)?;
/// builder.add("Zürich", 5)?;
/// let index = builder.build()?;
///
/// let best = index.complete("zu").next().unwrap();
/// assert_eq!((best.display(), best.weight()), ("Zürich".into(), 35));
/// # Ok::<(), voussoir::trie::BuildError>(())
/// ```
///
/// Strings that are added in byte order are not sorted again. See [Memory](crate#memory) for what a
/// build needs.
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct IndexBuilder {
    fold: Fold,
    duplicates: Duplicates,
    terms: bool,
    /// The stored forms, one after the other.
    bytes: Vec<u8>,
    items: Vec<Item>,
    /// Whether an item was added out of order, or twice.
    unsorted: bool,
    /// A buffer for folding.
    folded: String,
}

#[derive(Clone, Copy, Debug)]
struct Item {
    start: u64,
    weight: u64,
    payload: u64,
}

impl Index {
    /// Builds an index of strings in any order. If a string occurs twice, the greatest weight
    /// counts.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`IndexBuilder::add`] and [`IndexBuilder::build`].
    pub fn build<T: AsRef<str>>(
        strings: impl IntoIterator<Item = (T, u64)>,
    ) -> Result<Self, BuildError> {
        let mut builder = Self::builder();
        for (text, weight) in strings {
            builder.add(text.as_ref(), weight)?;
        }
        builder.build()
    }

    /// Returns a builder with options.
    pub fn builder() -> IndexBuilder {
        IndexBuilder::default()
    }
}

impl IndexBuilder {
    /// Sets which differences between strings to ignore; [`Fold::NONE`] by default. Call it before
    /// adding strings.
    pub fn fold(mut self, fold: Fold) -> Self {
        self.fold = fold;
        self
    }

    /// Sets what to do with a string that is added twice; [`Duplicates::Max`] by default.
    pub fn duplicates(mut self, duplicates: Duplicates) -> Self {
        self.duplicates = duplicates;
        self
    }

    /// Sets whether to support [`Index::search`], which takes about 10 bytes per string and 3 per
    /// word.
    pub fn terms(mut self, terms: bool) -> Self {
        self.terms = terms;
        self
    }

    /// Adds a string.
    ///
    /// # Errors
    ///
    /// Returns [`BuildError::TooLong`] if the string or its key is longer than
    /// [`MAX_LEN`](crate::MAX_LEN).
    pub fn add(&mut self, text: &str, weight: u64) -> Result<(), BuildError> {
        self.add_with_payload(text, weight, 0)
    }

    /// Adds a string with a number that its hits carry, such as the id of a row.
    ///
    /// Each string takes as many bits for it as the greatest payload needs, and none if all
    /// payloads are 0.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`add`](Self::add).
    pub fn add_with_payload(
        &mut self,
        text: &str,
        weight: u64,
        payload: u64,
    ) -> Result<(), BuildError> {
        let start = self.bytes.len();
        stored::append(self.fold, text, &mut self.folded, &mut self.bytes)?;
        self.push(start, weight, payload);
        Ok(())
    }

    /// Adds a string by its stored form.
    pub(crate) fn add_stored(&mut self, stored: &[u8], weight: u64, payload: u64) {
        let start = self.bytes.len();
        self.bytes.extend(stored);
        self.push(start, weight, payload);
    }

    fn push(&mut self, start: usize, weight: u64, payload: u64) {
        if let Some(last) = self.items.last() {
            self.unsorted |= self.bytes[last.start as usize..start] >= self.bytes[start..];
        }
        if self.items.len() == self.items.capacity() {
            // Doubling would need up to 72 bytes per string while the old items are copied.
            self.items.reserve_exact(self.items.len() / 4 + 64);
        }
        self.items.push(Item { start: start as u64, weight, payload });
    }

    /// Builds the index.
    ///
    /// The same strings give the same bytes, whatever the order of additions, unless [`Duplicates`]
    /// depends on it.
    ///
    /// Complexity: O(bytes), and O(strings × log strings) if they were not in order.
    ///
    /// # Errors
    ///
    /// Returns [`BuildError::Duplicate`] with [`Duplicates::Refuse`], and [`BuildError::TooLarge`]
    /// if there are more than 2^32 - 2 strings or 4 GiB of text.
    pub fn build(self) -> Result<Index, BuildError> {
        let Self { fold, duplicates, terms, bytes, mut items, unsorted, .. } = self;
        let count = u32::try_from(items.len()).ok().filter(|&count| count < u32::MAX - 1);
        let mut order: Vec<u32> = (0..count.ok_or(BuildError::TooLarge)?).collect();
        if unsorted {
            order.sort_by(|&a, &b| text_of(&items, &bytes, a).cmp(text_of(&items, &bytes, b)));
            resolve(duplicates, &mut order, &mut items, &bytes, fold)?;
        }
        let item = |rank: u32| &items[order[rank as usize] as usize];
        let string = |rank: u32| text_of(&items, &bytes, order[rank as usize]);
        let count = order.len() as u32;
        let mut sections =
            write::index(count, string, |rank| item(rank).weight, |rank| item(rank).payload)?;
        if terms {
            terms::write(string, fold, &mut sections)?;
        }
        Ok(Index::from_sections(sections, fold))
    }
}

/// Returns the stored form of an item.
fn text_of<'b>(items: &[Item], bytes: &'b [u8], item: u32) -> &'b [u8] {
    let start = items[item as usize].start as usize;
    let end = items.get(item as usize + 1).map_or(bytes.len(), |next| next.start as usize);
    &bytes[start..end]
}

/// Keeps one of each run of equal strings.
fn resolve(
    duplicates: Duplicates,
    order: &mut Vec<u32>,
    items: &mut [Item],
    bytes: &[u8],
    fold: Fold,
) -> Result<(), BuildError> {
    let mut kept = 0;
    for at in 0..order.len() {
        let text = text_of(items, bytes, order[at]);
        if kept == 0 || text_of(items, bytes, order[kept - 1]) != text {
            order[kept] = order[at];
            kept += 1;
            continue;
        }
        let Item { weight, payload, .. } = items[order[at] as usize];
        let stays = &mut items[order[kept - 1] as usize];
        (stays.weight, stays.payload) = match duplicates {
            Duplicates::Max => (weight, payload).max((stays.weight, stays.payload)),
            Duplicates::Sum => (weight.saturating_add(stays.weight), payload.max(stays.payload)),
            Duplicates::First => (stays.weight, stays.payload),
            Duplicates::Last => (weight, payload),
            Duplicates::Refuse => {
                let text = stored::text(stored::split(fold, text).1.to_vec());
                return Err(BuildError::Duplicate { text });
            }
        };
    }
    order.truncate(kept);
    Ok(())
}
