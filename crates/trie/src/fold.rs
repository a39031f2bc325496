use unicode_normalization::UnicodeNormalization;

use crate::hangul;

/// Which differences between strings to ignore: case, diacritics, width.
///
/// An index matches and sorts strings by their folded key, and shows them as they were added. It
/// folds queries the same way.
///
/// ```
/// # mod voussoir { pub use voussoir_trie as trie; }
/// use voussoir::trie::Fold;
///
/// assert_eq!(Fold::ALL.fold("Ｃrème Brûlée"), "creme brulee");
/// assert_eq!(Fold::CASE.fold("ÉCOLE"), "école");
/// assert_eq!(Fold::NONE.fold("ÉCOLE"), "ÉCOLE");
/// assert_eq!(Fold::ALL.fold("Straße Łódź"), "strasse lodz");
/// ```
///
/// Diacritics are the combining marks of Latin, Greek, and Cyrillic, the vowel points of Hebrew and
/// Arabic, and the marks of some letters that Unicode does not decompose (`ø`, `ł`, `đ`, `ß`, `æ`,
/// `œ`, `ı`). The vowel signs of Indic scripts are kept, because their readers treat them as
/// letters.
///
/// Every fold except [`NONE`](Self::NONE) also splits Korean syllables into the keys that are pressed for them,
/// so that `ㅎ`, `하`, and `한ㄱ` find `한글`. Such a key is up to five times as long as its text.
///
/// For other combinations, copy one of the constants and set its fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[non_exhaustive]
pub struct Fold {
    /// Treat `É` as `é`.
    pub case: bool,
    /// Treat `é` as `e`.
    pub diacritics: bool,
    /// Treat `Ａ`, `ﬁ`, and `①` as `A`, `fi`, and `1`: Unicode's compatibility forms.
    pub width: bool,
}

impl Fold {
    /// Compares strings byte for byte.
    pub const NONE: Self = Self { case: false, diacritics: false, width: false };
    /// Ignores case.
    pub const CASE: Self = Self { case: true, diacritics: false, width: false };
    /// Ignores case, diacritics, and width.
    pub const ALL: Self = Self { case: true, diacritics: true, width: true };

    /// Returns the folded key of `text`. Folding a key again does not change it.
    pub fn fold(self, text: &str) -> String {
        let mut folded = String::with_capacity(text.len());
        self.fold_into(text, &mut folded);
        folded
    }

    /// Replaces the content of `to` with the folded key of `text`.
    pub(crate) fn fold_into(self, text: &str, to: &mut String) {
        to.clear();
        if self == Self::NONE {
            to.push_str(text);
        } else if text.is_ascii() {
            to.extend(text.chars().filter(|&c| c != SEPARATOR).map(|c| self.ascii(c)));
        } else {
            // Lower case may need decomposition (`İ`), and a decomposed character may have upper
            // case (`㎒`). A third round never changes anything.
            let once = self.round(text);
            to.push_str(&self.round(&once));
        }
    }

    fn ascii(self, c: char) -> char {
        if self.case { c.to_ascii_lowercase() } else { c }
    }

    fn round(self, text: &str) -> String {
        let visible = text.chars().filter(|&c| c != SEPARATOR);
        if self.width { self.letters(visible.nfkd()) } else { self.letters(visible.nfd()) }
    }

    fn letters(self, decomposed: impl Iterator<Item = char>) -> String {
        let mut letters = String::new();
        for c in decomposed.filter(|&c| !(self.diacritics && is_diacritic(c))) {
            let plain = if self.diacritics { plain(c) } else { None };
            match plain.or_else(|| hangul::keys(c)) {
                Some(plain) => letters.extend(plain.chars().map(|c| self.ascii(c))),
                // The final sigma is another form of the same letter.
                None if self.case && c == 'ς' => letters.push('σ'),
                None if self.case => letters.extend(c.to_lowercase()),
                None => letters.push(c),
            }
        }
        letters.nfc().collect()
    }

    pub(crate) fn bits(self) -> u32 {
        u32::from(self.case) | u32::from(self.diacritics) << 1 | u32::from(self.width) << 2
    }

    pub(crate) fn from_bits(bits: u32) -> Self {
        Self { case: bits & 1 > 0, diacritics: bits & 2 > 0, width: bits & 4 > 0 }
    }
}

/// Separates a key from the displayed form where they differ. Folded keys do not contain it.
pub(crate) const SEPARATOR: char = '\0';

fn is_diacritic(c: char) -> bool {
    matches!(c,
        '\u{300}'..='\u{36f}' | '\u{483}'..='\u{487}' | '\u{591}'..='\u{5bd}'
        | '\u{5bf}' | '\u{5c1}' | '\u{5c2}' | '\u{5c4}' | '\u{5c5}' | '\u{5c7}'
        | '\u{610}'..='\u{61a}' | '\u{64b}'..='\u{652}' | '\u{670}'
        | '\u{1ab0}'..='\u{1aff}' | '\u{1dc0}'..='\u{1dff}' | '\u{20d0}'..='\u{20ff}'
        | '\u{fe20}'..='\u{fe2f}')
}

/// Returns the plain form of letters that have no decomposition in Unicode.
fn plain(c: char) -> Option<&'static str> {
    Some(match c {
        'ø' => "o",
        'Ø' => "O",
        'ł' => "l",
        'Ł' => "L",
        'đ' | 'ð' => "d",
        'Đ' | 'Ð' => "D",
        'ħ' => "h",
        'Ħ' => "H",
        'ı' => "i",
        'ß' => "ss",
        'ẞ' => "SS",
        'æ' => "ae",
        'Æ' => "AE",
        'œ' => "oe",
        'Œ' => "OE",
        'þ' => "th",
        'Þ' => "TH",
        _ => return None,
    })
}
