//! The forms of a text: as it is shown, and as it is compared with blocked texts.

use voussoir::trie::Fold;

/// The differences between strings that do not matter: case, accents, variant letters, and more.
pub(crate) const FOLD: Fold = Fold::ALL;

/// The longest phrase that is stored or completed, in characters.
pub(crate) const MAX_LEN: usize = 100;

/// The number of digits from which a text may contain the number of a phone, a card, or an account.
const MANY_DIGITS: usize = 6;

/// Returns a search as it would be suggested: in lower case, with single spaces.
pub(crate) fn clean(text: &str) -> String {
    // The lower case of `İ` has a second dot.
    let text = text.replace('İ', "i").to_lowercase().replace(char::is_control, " ");
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns whether a text contains an e-mail address or many digits, however they are grouped.
pub(crate) fn is_private(text: &str) -> bool {
    let text = FOLD.fold(text);
    let has_address = text.split(' ').any(|word| word.trim_matches('@').contains('@'))
        || text.split_once('@').is_some_and(|(_, domain)| domain.contains('.'));
    has_address || text.matches(char::is_numeric).count() >= MANY_DIGITS
}

/// A text without case, accents, punctuation, and spaces.
pub(crate) struct Form {
    pub(crate) letters: String,
    /// The positions in `letters` at which a word starts or ends, in ascending order.
    pub(crate) borders: Vec<usize>,
}

impl Form {
    pub(crate) fn of(text: &str) -> Self {
        let text = FOLD.fold(text);
        // A text of symbols alone, such as an emoji, keeps them.
        let has_words = text.contains(char::is_alphanumeric);
        let (mut letters, mut borders) = (String::new(), vec![0]);
        for c in text.chars().chain([' ']) {
            let start = letters.len();
            if c.is_alphanumeric() || !has_words && !c.is_whitespace() {
                letters.push(c);
            }
            // Thai, Japanese, and Chinese have no spaces, so each of their characters may start a word.
            if !c.is_alphanumeric() || matches!(c, '\u{e00}'..='\u{e7f}' | '\u{3040}'..='\u{9fff}')
            {
                borders.extend([start, letters.len()]);
            }
        }
        borders.dedup();
        Self { letters, borders }
    }
}
