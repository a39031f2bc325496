//! Corrects typos in every word of a query.

use std::cmp::Reverse;
use std::iter;

use voussoir::trie::{DecayedWeight, Fuzzy, SuggesterReader, words};

use crate::text::FOLD;

/// The number of similar words that are tried for each word.
const CANDIDATES: usize = 4;

/// The maximum number of words in a query that is corrected. Each word costs several searches.
const MAX_WORDS: usize = 8;

/// The longest word that may be left out, such as `in` or `the`, in bytes.
const MAX_FILLER: usize = 3;

/// Returns a similar query whose words occur together in a phrase.
pub(crate) fn correct(
    typed: &str,
    phrases: &SuggesterReader<Vec<u8>, DecayedWeight>,
    known: &SuggesterReader<Vec<u8>, DecayedWeight>,
) -> Option<String> {
    let typed = FOLD.fold(typed);
    let mut words: Vec<_> = words(&typed).enumerate().collect();
    let last = words.len().checked_sub(1).filter(|&last| last < MAX_WORDS)?;
    let mut query = vec![String::new(); words.len()];

    // Long words say most about the phrase, so the short ones must fit them.
    words.sort_by_key(|(_, word)| Reverse(word.len()));
    for (at, word) in words {
        // A space marks a word as finished.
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
