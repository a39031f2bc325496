//! Corrects the typos in a query, word by word.

use std::cmp::Reverse;
use std::iter;

use voussoir::trie::{DecayedWeight, Fuzzy, SuggesterReader, words};

use crate::text::FOLD;

/// The maximum number of similar words that are tried for each word.
const CANDIDATES: usize = 4;

/// The maximum number of words that a query can have and still be corrected. Each word costs
/// several index searches.
const MAX_WORDS: usize = 8;

/// The maximum length, in bytes, of a filler word that can be dropped from a query, such as `in` or
/// `the`.
const MAX_FILLER: usize = 3;

/// Returns a corrected query whose words all occur together in some phrase, or `None` if it finds
/// none.
pub(crate) fn correct(
    typed: &str,
    phrases: &SuggesterReader<Vec<u8>, DecayedWeight>,
    known: &SuggesterReader<Vec<u8>, DecayedWeight>,
) -> Option<String> {
    let typed = FOLD.fold(typed);
    let mut words: Vec<_> = words(&typed).enumerate().collect();
    let last = words.len().checked_sub(1).filter(|&last| last < MAX_WORDS)?;
    let mut query = vec![String::new(); words.len()];

    // Correct the longest words first, because they narrow down the phrase the most. Each shorter
    // word must then occur in a phrase together with the words that are already corrected.
    words.sort_by_key(|(_, word)| Reverse(word.len()));
    for (at, word) in words {
        // Add a space after every word but the last, so that only the last one is matched as a
        // prefix.
        let own = if at == last { word.to_owned() } else { format!("{word} ") };
        let similar = known.complete(word).fuzzy(Fuzzy::auto()).map(|hit| hit.key() + " ");
        let is_filler = word.len() <= MAX_FILLER && at != last;

        let mut candidates =
            iter::once(own).chain(similar.take(CANDIDATES)).chain(is_filler.then(String::new));
        candidates.find(|candidate| {
            query[at].clone_from(candidate);
            phrases.search(&query.concat()).next().is_some()
        })?;
    }

    Some(query.concat())
}
