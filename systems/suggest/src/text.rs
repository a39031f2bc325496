//! Normalization: which searches may be published, how they are shown, and how they are compared
//! with blocked phrases.

use voussoir::trie::Fold;

/// The differences that are ignored when strings are compared, such as case, accents, and variant
/// letters.
pub(crate) const FOLD: Fold = Fold::ALL;

/// The longest phrase that is stored or completed, in characters.
pub(crate) const MAX_LEN: usize = 100;

/// A number with at least this many digits could be a phone, card, or account number, so we do not
/// publish it.
const MANY_DIGITS: usize = 6;

/// Returns a search as it would be suggested: in lower case, with single spaces, and without hidden
/// characters.
pub(crate) fn clean(text: &str) -> String {
    // Replace `İ` by hand, because `to_lowercase` would turn it into an `i` with an extra combining
    // dot.
    let text = text.replace(is_hidden, "").replace('İ', "i").to_lowercase();
    let text = text.replace(char::is_control, " ");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns whether a [clean] phrase is fit to be suggested. This does not check the blocklist.
pub(crate) fn is_publishable(text: &str) -> bool {
    let folded = FOLD.fold(text);
    text.chars().count() <= MAX_LEN
        && !folded.trim().is_empty()
        && !text.contains(is_hidden)
        && !has_email_address(&folded)
        && !has_long_number(&folded)
}

/// Returns whether a character is invisible and should be removed. Such characters can carry a
/// hidden message or, like U+202E, reverse the displayed text.
fn is_hidden(character: char) -> bool {
    // Keep the joiners and the variation selectors, because Persian, Indic scripts, and emoji are
    // displayed wrongly without them.
    if character.is_ascii()
        || matches!(character, '\u{200c}' | '\u{200d}' | '\u{fe0e}' | '\u{fe0f}')
    {
        return false;
    }

    let mut fold = Fold::NONE;
    fold.invisible = true;
    fold.fold(character.encode_utf8(&mut [0; 4])).is_empty()
}

fn has_email_address(text: &str) -> bool {
    text.split(' ').any(|word| word.trim_matches('@').contains('@'))
        || text.split_once('@').is_some_and(|(_, domain)| domain.contains('.'))
}

/// Returns whether the text has a number with [`MANY_DIGITS`] or more digits. Spaces and
/// punctuation can group digits, so only a letter ends a number. For example, `rtx 4090 vs 5090`
/// has two short numbers.
fn has_long_number(text: &str) -> bool {
    let mut numbers = text.split(|c: char| c.is_alphabetic() && !c.is_numeric());
    numbers.any(|number| number.matches(char::is_numeric).count() >= MANY_DIGITS)
}

/// The signs that make another word when they end one, as in `c++` and `c#`.
const SIGNS: [char; 2] = ['+', '#'];

/// The normalized form of a string, without case, accents, punctuation, and spaces.
///
/// A stored block is the hash of a form, and cannot be migrated without its text. So a string must
/// keep all of its forms in every release (`docs/COMPATIBILITY.md`), even if [`FOLD`] changes.
pub(crate) struct Form {
    pub(crate) letters: String,
    /// The positions in `letters` at which a word starts or ends, in ascending order.
    pub(crate) borders: Vec<usize>,
}

impl Form {
    /// Returns the form that keeps the [`SIGNS`] at the end of a word.
    pub(crate) fn of(text: &str) -> Self {
        Self::new(&FOLD.fold(text), &SIGNS)
    }

    /// Returns the forms in which a block can match a phrase. A sign in the phrase may be mere
    /// punctuation, or may end the word before it, whatever spaces surround it. So `18 +videos` is
    /// hidden by a block of `18 videos`, and by one of `18+`.
    pub(crate) fn of_phrase(phrase: &str) -> Vec<Self> {
        let text = FOLD.fold(phrase);
        let mut forms = vec![Self::new(&text, &[])];
        if text.contains(SIGNS) {
            forms.extend(Self::with_signs(&text));
        }
        forms
    }

    /// Returns the forms in which a block of this text can be stored. A new block gets the first.
    /// All keep the signs at the end of a word, so unblocking `c#` never finds a block of `c`.
    pub(crate) fn of_block(text: &str) -> [Self; 3] {
        let text = FOLD.fold(text);
        // Read `c ++` as `c++`.
        let words = text.trim_end_matches(|c: char| c.is_whitespace() || SIGNS.contains(&c));
        let ending = text[words.len()..].replace(char::is_whitespace, "");
        Self::with_signs(&[words, &ending].concat())
    }

    /// Returns three forms of a folded text, each of which can keep more signs than the one before.
    fn with_signs(text: &str) -> [Self; 3] {
        [&without_joining_signs(text), text, &with_signs_as_endings(text)]
            .map(|text| Self::new(text, &SIGNS))
    }

    /// `text` must be folded.
    fn new(text: &str, signs: &[char]) -> Self {
        // If the string consists only of symbols, such as an emoji, keep the symbols. Otherwise,
        // `letters` would be empty.
        let has_words = text.contains(char::is_alphanumeric);

        let mut letters = String::new();
        let mut borders = vec![0];
        let mut rest = text;
        while let Some(c) = rest.chars().next() {
            rest = &rest[c.len_utf8()..];
            let start = letters.len();
            if c.is_alphanumeric() || !has_words && !c.is_whitespace() {
                letters.push(c);
            }
            if !c.is_alphanumeric() || is_word(c) {
                borders.extend([start, letters.len()]);
            }

            let ending = if c.is_alphanumeric() { word_ending(rest, signs) } else { "" };
            if !ending.is_empty() {
                letters.push_str(ending);
                borders.push(letters.len());
                rest = &rest[ending.len()..];
            }
        }

        borders.push(letters.len());
        borders.dedup();
        Self { letters, borders }
    }
}

/// Thai, Japanese, and Chinese have no spaces, so each of their characters may start a word.
fn is_word(character: char) -> bool {
    matches!(character, '\u{e00}'..='\u{e7f}' | '\u{3040}'..='\u{9fff}')
}

/// Replaces each single sign that joins two words with a space, as in `иван+петров`. For `jane+doe`
/// this changes no form, but [`word_ending`] must keep ignoring other alphabets.
fn without_joining_signs(text: &str) -> String {
    let joins_words = |at: usize| {
        let precedes_word = text[at + 1..].starts_with(|c: char| c.is_alphabetic() && !is_word(c));
        precedes_word && text[..at].ends_with(char::is_alphanumeric)
    };
    let replace = |(at, c)| if SIGNS.contains(&c) && joins_words(at) { ' ' } else { c };
    text.char_indices().map(replace).collect()
}

/// Moves each sign to the end of the word before it, so that `apt #12` becomes `apt# 12`.
fn with_signs_as_endings(text: &str) -> String {
    let mut moved = String::with_capacity(text.len());
    for character in text.chars() {
        if SIGNS.contains(&character) {
            moved.truncate(moved.trim_end().len());
            moved.extend([character, ' ']);
        } else {
            moved.push(character);
        }
    }
    moved
}

/// Returns the `signs` with which `text` begins, unless a single one joins two words, as in
/// `jane+doe`.
fn word_ending<'a>(text: &'a str, signs: &[char]) -> &'a str {
    let rest = text.trim_start_matches(signs);
    let ending = &text[..text.len() - rest.len()];
    let joins_words = ending.len() == 1 && rest.starts_with(|c: char| c.is_ascii_alphabetic());
    if joins_words { "" } else { ending }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_phrase_with_a_six_digit_number_is_not_publishable_even_with_separators() {
        for digits in ["555010", "٥٥٥٠١٠", "５５５０１０"] {
            for (at, _) in digits.char_indices().skip(1) {
                let (start, end) = digits.split_at(at);
                let passes = |gap| is_publishable(&clean(&format!("call {start}{gap}{end} now")));

                for gap in ["", " ", "-", " - ", ") ", ".", "/", "\u{200b}", "\u{200d}", "\t"] {
                    assert!(!passes(gap), "{start}{gap:?}{end}");
                }
                for gap in [" vs ", "p ", "对比"] {
                    assert!(passes(gap), "{start}{gap:?}{end}");
                }
            }
        }
    }

    #[test]
    fn bidi_controls_and_invisible_characters_are_not_published() {
        let marks = ['\u{61c}', '\u{200e}', '\u{200f}'].into_iter();
        let controls = marks.chain('\u{202a}'..='\u{202e}').chain('\u{2066}'..='\u{2069}');
        // Also test a soft hyphen, a zero-width space, and a Unicode tag character.
        for hidden in controls.chain(['\u{ad}', '\u{200b}', '\u{e0041}']) {
            let text = format!("{hidden}invoice {hidden} fdp{hidden}.exe");
            assert_eq!(clean(&text), "invoice fdp.exe", "{hidden:?}");
            assert!(!is_publishable(&text), "{hidden:?}");
        }
    }

    #[test]
    fn zero_width_joiners_are_kept_in_a_phrase_but_are_not_publishable_alone() {
        for text in ["می\u{200c}خواهم", "👩\u{200d}💻", "❤\u{fe0f}"] {
            assert_eq!(clean(text), text);
            assert!(is_publishable(text));
        }
        assert!(!is_publishable("\u{200d} \u{200c}"));
    }
}
