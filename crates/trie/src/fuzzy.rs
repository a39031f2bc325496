use crate::osa::LONGEST_QUERY;

/// How many typing errors a completion tolerates, depending on the length of the query.
///
/// An error is a missing, extra, or wrong character, or two neighboring characters swapped (optimal
/// string alignment: no character is part of two errors). Characters are Unicode scalar values of
/// the folded key. A query may be an unfinished string, so its errors are counted against the best
/// matching beginning of each string.
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use voussoir::trie::{Fuzzy, Index};
///
/// let index = Index::build([("harvard", 9), ("hat", 4)])?;
/// let hit = index.complete("hra").fuzzy(Fuzzy::edits(1)).next().unwrap();
/// assert_eq!((hit.key(), hit.distance()), ("harvard".into(), 1));
/// # Ok::<(), voussoir::trie::BuildError>(())
/// ```
///
/// Errors are counted from the start of the string: `keybord` does not find `wireless keyboard`.
/// Unless the index [folds](crate::Fold) case, a wrong upper-case letter is an error too: `Red
/// chair` finds `red chair` with one error.
///
/// Strings with fewer errors come first, whatever their weight, and are searched first. If a query
/// has enough matches without errors, tolerance costs nothing. See [`by_weight`](Self::by_weight)
/// for another order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
pub struct Fuzzy {
    /// The length from which one error is tolerated.
    one_from: u8,
    /// The length from which two errors are tolerated.
    two_from: u8,
    /// How many characters at the beginning must be right.
    first_letters: u8,
    by_weight: bool,
}

const NEVER: u8 = u8::MAX;

impl Fuzzy {
    /// Tolerates no errors.
    pub const OFF: Self =
        Self { one_from: NEVER, two_from: NEVER, first_letters: 0, by_weight: false };

    /// Tolerates one error from 4 characters and two from 8.
    ///
    /// Shorter queries are similar to too many strings. Of 4,310 misspellings that editors of
    /// Wikipedia correct, one error explains 86%, and two explain 98%.
    pub const fn auto() -> Self {
        Self::from_lengths(4, 8)
    }

    /// Tolerates `edits` errors at any length, at most 2.
    pub const fn edits(edits: u8) -> Self {
        match edits {
            0 => Self::OFF,
            1 => Self::from_lengths(0, NEVER),
            _ => Self::from_lengths(0, 0),
        }
    }

    /// Tolerates one error from `one` characters and two from `two`.
    const fn from_lengths(one: u8, two: u8) -> Self {
        Self { one_from: one, two_from: two, ..Self::OFF }
    }

    /// Requires that the first `characters` are right; 0 by default.
    ///
    /// With 1, a search takes about a third of the time, and misses the 2% of misspellings that
    /// start with a wrong letter.
    #[must_use]
    pub const fn first_letters(mut self, characters: u8) -> Self {
        self.first_letters = characters;
        self
    }

    /// Sorts the hits by weight alone, whatever their number of errors.
    #[must_use]
    pub const fn by_weight(mut self) -> Self {
        self.by_weight = true;
        self
    }

    /// Returns how many errors are tolerated in a query of `characters`. Queries of more than 63
    /// characters were not typed, and must match exactly.
    pub(crate) const fn edits_for(self, characters: usize) -> u8 {
        if characters > LONGEST_QUERY {
            0
        } else if self.two_from != NEVER && characters >= self.two_from as usize {
            2
        } else if self.one_from != NEVER && characters >= self.one_from as usize {
            1
        } else {
            0
        }
    }

    pub(crate) const fn right_letters(self) -> u8 {
        self.first_letters
    }

    pub(crate) const fn is_by_weight(self) -> bool {
        self.by_weight
    }
}

impl Default for Fuzzy {
    /// Returns [`Fuzzy::OFF`].
    fn default() -> Self {
        Self::OFF
    }
}
