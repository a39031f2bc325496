use folder::Folder;

/// The differences between strings that an index ignores, such as case, accents, and character
/// width.
///
/// *Folding* turns a string into a normalized *key*. An index matches and sorts by the keys of its
/// strings and your queries, but displays hits as they were added. For text that users type, use
/// [`Fold::ALL`].
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use voussoir::trie::Fold;
///
/// assert_eq!(Fold::ALL.fold("Ｃrème Brûlée"), "creme brulee");
/// assert_eq!(Fold::ALL.fold("Acme™ Women’s Łódź"), "acme women's lodz");
/// assert_eq!(Fold::CASE.fold("ÉCOLE Straße"), "école strasse");
/// assert_eq!(Fold::NONE.fold("ÉCOLE"), "ÉCOLE");
///
/// // For other combinations, copy a constant and set its fields.
/// let mut with_accents = Fold::ALL;
/// with_accents.diacritics = false;
/// assert_eq!(with_accents.fold("L’ÉCOLE"), "l'école");
/// ```
///
#[doc = include_str!("../docs/fold.md")]
#[doc(
    alias = "normalization",
    alias = "ascii_folding",
    alias = "unaccent",
    alias = "case_insensitive"
)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[non_exhaustive]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Fold {
    /// Treat `É` as `é`, and `ß` as `ss` (Unicode's full case folding).
    pub case: bool,
    /// Treat `é`, `ø`, and `æ` as `e`, `o`, and `ae`, and ignore the optional vowel marks of Arabic
    /// and Hebrew.
    pub diacritics: bool,
    /// Treat `Ａ`, `ﬁ`, and `①` as `A`, `fi`, and `1` (Unicode's compatibility forms).
    pub width: bool,
    /// Treat different forms of the same letter or digit as equal: katakana and hiragana, Persian
    /// and Arabic yeh, the final and regular forms of Hebrew letters, and the digits of all
    /// scripts.
    pub variants: bool,
    /// Treat `’`, `«`, and `–` as `'`, `"`, and `-`, and ignore `™`, `®`, `©`, `¿`, and `¡`.
    pub punctuation: bool,
    /// Ignore soft hyphens, joiners, direction marks, variation selectors, and Unicode's other
    /// default-ignorable characters, as well as the tatweel, which stretches Arabic words.
    pub invisible: bool,
}

impl Fold {
    /// Compares strings byte for byte.
    pub const NONE: Self = Self::from_bits(0);
    /// Ignores case.
    pub const CASE: Self = Self { case: true, ..Self::NONE };
    /// Enables every option.
    pub const ALL: Self = Self::from_bits(u8::MAX);

    /// Returns the folded key of `text`. Folding a key again does not change it.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_trie as trie; }
    /// use voussoir::trie::Fold;
    ///
    /// assert_eq!(Fold::ALL.fold("Zürich"), "zurich");
    /// assert_eq!(Fold::ALL.fold("zurich"), "zurich");
    /// ```
    pub fn fold(self, text: &str) -> String {
        let mut folded = String::with_capacity(text.len());
        self.fold_into(text, &mut folded);
        folded
    }

    pub(crate) fn fold_into(self, text: &str, to: &mut String) {
        to.clear();
        if self == Self::NONE {
            to.push_str(text);
        } else if text.is_ascii() {
            to.extend(text.chars().filter_map(|c| self.ascii(c)));
        } else {
            Folder::new(self).fold_into(text, to);
        }
    }

    fn ascii(self, c: char) -> Option<char> {
        match c {
            SEPARATOR => None,
            '`' if self.punctuation => Some('\''),
            _ if self.case => Some(c.to_ascii_lowercase()),
            _ => Some(c),
        }
    }

    pub(crate) fn bits(self) -> u8 {
        let Self { case, diacritics, width, variants, punctuation, invisible } = self;
        let options = [case, diacritics, width, variants, punctuation, invisible];
        options.into_iter().rev().fold(0, |bits, option| bits << 1 | u8::from(option))
    }

    pub(crate) const fn from_bits(bits: u8) -> Self {
        Self {
            case: bits & 1 > 0,
            diacritics: bits & 2 > 0,
            width: bits & 4 > 0,
            variants: bits & 8 > 0,
            punctuation: bits & 16 > 0,
            invisible: bits & 32 > 0,
        }
    }
}

/// Separates a key from the displayed form where they differ. Every fold except `Fold::NONE`
/// removes this character from keys.
pub(crate) const SEPARATOR: char = '\0';

mod folder;
mod hangul;
mod rules;
mod tables;
