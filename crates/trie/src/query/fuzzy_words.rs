//! Searches for strings that contain all words of a query, each possibly shortened or misspelled.
//!
//! The cost of a string is the sum of the costs with which it matches the typed words. The search
//! walks the posting lists for the query's rarest word, cheapest matches first, and reads the costs
//! of the other words from each string's forward list. A string waits in a heap until no unread
//! string can come before it, so strings come out in order, and the search can stop after a few.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use crate::format::terms::Terms;
use crate::format::tree::Place;
use crate::query::best::Best;
use crate::query::budget::{Budget, LOOKUP};
use crate::query::postings::MergedPostings;
use crate::query::typed_word::{Run, TypedWord, UNFINISHED, typos_in};

/// A search whose strings are sorted by their typos, then by their shortened words, and then by
/// weight.
pub(crate) struct FuzzyWords<'a> {
    terms: Terms<'a>,
    /// The matches of each word of the query, rarest word last.
    matches: Vec<Vec<Run>>,
    /// The strings with the rarest word, grouped by the least that they can cost, cheapest first.
    unread: VecDeque<(u32, MergedPostings<'a>)>,
    /// The last string taken from `unread`, with the least cost of its group.
    last_read: Option<Candidate>,
    /// The strings that match, but have not been returned yet.
    found: BinaryHeap<Reverse<Candidate>>,
}

/// A string and its cost. The field order makes the best candidate the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    cost: u32,
    /// The string's position in `Terms::ranking`.
    position: u64,
}

impl<'a> FuzzyWords<'a> {
    /// Starts a search. Returns `None` if no string can match, or if the budget runs out.
    pub(crate) fn new(
        terms: Terms<'a>,
        words: &[TypedWord<'_>],
        budget: &mut Budget,
    ) -> Option<Self> {
        let mut matches = Vec::new();
        for word in words {
            matches.push(word.matches(terms.words, budget).filter(|runs| !runs.is_empty())?);
        }

        // Check the rarer words first, because they are more likely to rule a string out. Every
        // candidate has the rarest word, so that one goes last.
        matches.sort_by_cached_key(|runs| {
            runs.iter().map(|run| terms.postings_len(run.place.ranks)).sum::<u64>()
        });
        matches.rotate_left(1.min(words.len()));
        let (rarest, others) = matches.split_last()?;

        let cheapest = others.iter().filter_map(|runs| runs.iter().map(|run| run.cost).min());
        let least_of_others: u32 = cheapest.sum();
        let mut groups = BTreeMap::<_, Vec<Place>>::new();
        for run in rarest {
            let places = groups.entry(ranking_cost(run.cost + least_of_others)).or_default();
            // A run can repeat the word before it, but the places of a search must not overlap.
            places.pop_if(|last| run.place.ranks.covers(last.ranks));
            places.push(run.place);
        }

        let merge = |places| MergedPostings::new(Best::below_all(terms.words, places, Vec::new()));
        let unread = groups.into_iter().map(|(least, places)| (least, merge(places))).collect();
        Some(Self { terms, matches, unread, last_read: None, found: BinaryHeap::new() })
    }

    /// Returns the rank and the number of typos of the next string, which can be a repetition. Once
    /// the budget is spent, returns only the strings that were already found.
    pub(crate) fn next(&mut self, budget: &mut Budget) -> Option<(u32, u8)> {
        while !self.is_best_known() && !budget.is_spent() {
            let Some(candidate) = self.read(budget) else { break };

            // A string with several matching words is in several lists. Check it only once.
            if self.last_read.replace(candidate) != Some(candidate)
                && let Some(cost) = self.cost(candidate.position, budget)
            {
                self.found.push(Reverse(Candidate { cost, ..candidate }));
            }
        }

        let Reverse(Candidate { cost, position }) = self.found.pop()?;
        Some((self.terms.ranking.get(position as u32) as u32, typos_in(cost)))
    }

    /// Returns whether a string was found that comes before all unread ones.
    fn is_best_known(&self) -> bool {
        self.found.peek().is_some_and(|&Reverse(best)| Some(best) <= self.last_read)
    }

    /// Takes the next unread string, with the least that it can cost.
    fn read(&mut self, budget: &mut Budget) -> Option<Candidate> {
        loop {
            let (least, postings) = self.unread.front_mut()?;
            let before = postings.lookups();
            let position = postings.next(&self.terms);

            // Merging uses heaps, which slow down with the logarithm of their size.
            let merging = 1 + (before + 1).ilog2() as usize;
            budget.spend(merging + LOOKUP * (postings.lookups() - before));

            if let Some(position) = position {
                return Some(Candidate { cost: *least, position });
            }
            self.unread.pop_front();
        }
    }

    /// Returns the cost of a string, or `None` if it lacks a word of the query.
    fn cost(&self, position: u64, budget: &mut Budget) -> Option<u32> {
        let words = self.terms.words_of(position);

        let mut sum = 0;
        for runs in &self.matches {
            budget.spend(words.left as usize);
            sum += words.clone().filter_map(|word| cost_in(runs, word as u32)).min()?;
        }
        Some(ranking_cost(sum))
    }
}

/// Returns the cost of the word with `rank`, or `None` if it is in none of the `runs`.
fn cost_in(runs: &[Run], rank: u32) -> Option<u32> {
    let run = runs.get(runs.partition_point(|run| run.place.ranks.end <= rank))?;
    run.place.ranks.contains(rank).then_some(run.cost)
}

/// Returns the cost by which a string is ranked. While a user types correctly, the weight alone
/// should decide, so an exact match is no better than one whose last word is unfinished.
fn ranking_cost(sum: u32) -> u32 {
    sum.max(UNFINISHED)
}
