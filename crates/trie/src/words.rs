//! Splits strings into words, for search and for highlighting. A word begins with a letter or a digit, and
//! continues with letters, digits, marks, and joiners.

use std::iter;

use unicode_normalization::char::is_combining_mark;

/// Returns the words of `text` with their positions.
pub(crate) fn words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut end = 0;
    iter::from_fn(move || {
        let start = end + text[end..].find(char::is_alphanumeric)?;
        end = text[start..].find(|c| !continues_word(c)).map_or(text.len(), |len| start + len);
        Some((start, &text[start..end]))
    })
}

/// Splits a query into its complete words and the last word if it may be unfinished.
pub(crate) fn of_query(query: &str) -> (Vec<&str>, Option<&str>) {
    let mut complete: Vec<_> = words(query).collect();
    let last = complete.pop_if(|(start, word)| *start + word.len() == query.len());
    (complete.into_iter().map(|(_, word)| word).collect(), last.map(|(_, word)| word))
}

/// Returns whether `text` has all `complete` words, and a word that begins with `last`.
pub(crate) fn has_all(text: &str, complete: &[&str], last: Option<&str>) -> bool {
    complete.iter().all(|&wanted| words(text).any(|(_, word)| word == wanted))
        && last.is_none_or(|last| words(text).any(|(_, word)| word.starts_with(last)))
}

/// Unicode does not count the viramas of Indic scripts, Thai tone marks, and Persian joiners as letters.
fn continues_word(c: char) -> bool {
    c.is_alphanumeric() || is_combining_mark(c) || matches!(c, '\u{200c}' | '\u{200d}' | '\u{2060}')
}
