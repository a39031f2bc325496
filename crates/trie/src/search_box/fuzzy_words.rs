//! Searches for strings that contain all words of a query, each possibly shortened or misspelled.
//!
//! The cost of a string is the sum of the costs with which it matches the typed words. The search
//! walks the posting lists for the query's rarest word, cheapest matches first, and reads the costs
//! of the other words from each string's forward list.

use std::collections::BTreeMap;

use crate::format::terms::Terms;
use crate::format::tree::Place;
use crate::query::budget::Budget;
use crate::search_box::candidates::{Candidates, IsWanted};
use crate::search_box::typed_word::{Run, postings_len, ranking_cost};

/// A search whose strings are sorted by their typos, then by their shortened words, and then by
/// weight.
pub(crate) struct FuzzyWords<'a> {
    /// The matches of each word of the query, rarest word last.
    matches: Vec<Vec<Run>>,
    candidates: Candidates<'a, u32>,
}

impl<'a> FuzzyWords<'a> {
    /// Starts a search for the strings that have a word from each list of `matches`. Returns `None`
    /// if there are no lists.
    pub(crate) fn new(terms: Terms<'a>, mut matches: Vec<Vec<Run>>) -> Option<Self> {
        // Check the rarer words first, because they are more likely to rule a string out. Every
        // candidate has the rarest word, so that one goes last.
        matches.sort_by_cached_key(|runs| postings_len(&terms, runs));
        let count = matches.len();
        matches.rotate_left(1.min(count));
        let (rarest, others) = matches.split_last()?;

        let cheapest = others.iter().filter_map(|runs| runs.iter().map(|run| run.cost).min());
        let least_of_others: u32 = cheapest.sum();
        let mut groups = BTreeMap::<_, Vec<Place>>::new();
        for run in rarest {
            groups.entry(ranking_cost(run.cost + least_of_others)).or_default().push(run.place);
        }

        Some(Self { candidates: Candidates::new(terms, groups), matches })
    }

    /// Returns the rank and the cost of the next string, which can be a repetition.
    pub(crate) fn next(
        &mut self,
        is_wanted: IsWanted<'_>,
        budget: &mut Budget,
    ) -> Option<(u32, u32)> {
        self.candidates.next(is_wanted, budget, |terms, position, budget| {
            let words = terms.words_of(position);

            let mut sum = 0;
            for runs in &self.matches {
                budget.spend(words.left as usize);
                sum += Run::least_cost(runs, words.clone().map(|word| word as u32))?;
            }
            Some(ranking_cost(sum))
        })
    }
}
