//! Searches for strings that contain all words of a query, each possibly shortened or misspelled.
//!
//! Each word of the query is compared with the index's distinct words, which gives each of those a
//! *cost*. The search then walks the posting lists for the query's rarest word, cheapest first, and
//! reads the costs of the other words from each string's forward list. A string that costs more
//! than its list promised goes back into the heap, so strings come out in order, and the search
//! can stop after the first few.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

use crate::format::stored;
use crate::format::terms::{List, Terms};
use crate::query::fuzzy::Fuzzy;
use crate::query::osa::Osa;
use crate::query::roots;
use crate::words::words;

/// How many words of a query are used. Each takes a walk through the trie of words.
const MAX_WORDS: usize = 8;

/// After this many candidates, the search stops reading posting lists. Otherwise, a hostile query
/// of common letters would check most of a large index.
const MAX_CANDIDATES: usize = 50_000;

/// Whole words match by chance less often than prefixes do, so they tolerate more typos than
/// `Fuzzy::auto`, which would miss common misspellings such as `adn` and `morroco`.
const WHOLE_WORDS: Fuzzy = Fuzzy::from_lengths(3, 6);

/// The cost of matching only the beginning of a word.
const SHORTENED: u8 = 1;

/// The cost of a typo, which is greater than that of shortening every word.
const TYPO: u8 = SHORTENED * MAX_WORDS as u8 + 1;

/// A word of a query.
pub(crate) struct FuzzyWord<'a> {
    pub(crate) text: &'a str,
    /// How many typos are tolerated in a whole word, and in the beginning of a word.
    pub(crate) edits: u8,
    prefix_edits: u8,
    osa: Osa,
}

impl<'a> FuzzyWord<'a> {
    /// Splits a folded query into words. Returns `None` if a word is too long to count its typos.
    pub(crate) fn split(key: &'a str) -> Option<Vec<Self>> {
        let new = |text: &'a str| {
            let len = text.chars().count();
            let edits = WHOLE_WORDS.edits_for(len);
            let prefix_edits = Fuzzy::auto().edits_for(len);
            Some(Self { text, edits, prefix_edits, osa: Osa::new(text, edits, 0)? })
        };
        words(key).take(MAX_WORDS).map(new).collect()
    }

    /// Returns the cost of matching `word` or its beginning, or `None` if there are too many typos.
    pub(crate) fn cost(&self, word: &str) -> Option<u8> {
        self.compare(word).0
    }

    /// Returns the cost of `word`. If a beginning of the word decides the cost, returns that, too.
    fn compare<'w>(&self, word: &'w str) -> (Option<u8>, Option<&'w str>) {
        let mut state = self.osa.start();
        let mut fewest = self.edits;
        let mut cost = None;

        for (at, c) in word.char_indices() {
            if !self.osa.can_reach_below(&state, fewest + 1) {
                return (cost, Some(&word[..at]));
            }

            state = self.osa.step(&state, c);
            let typos = self.osa.distance(&state).filter(|&typos| typos <= fewest);
            let Some(typos) = typos else { continue };
            if at + c.len_utf8() == word.len() {
                cost = Some(typos * TYPO);
            } else if typos <= self.prefix_edits {
                cost = Some(typos * TYPO + SHORTENED);
                fewest = typos;
            }
        }
        (cost, None)
    }

    /// Returns the words of the index that match, sorted by rank.
    fn matches(&self, terms: &Terms<'_>) -> Vec<Run> {
        let roots = roots::find(terms.words, &self.osa, self.edits, false);

        let mut matches = Vec::new();
        for ranks in roots::ranks_within(&roots, self.edits) {
            let mut rank = ranks.first;
            while rank < ranks.end {
                let word = stored::text(terms.words.strings.get(rank));
                let (cost, beginning) = self.compare(&word);

                // A million product codes can share a beginning, so read only the first of them.
                let alike = beginning.and_then(|text| terms.words.locate(text.as_bytes()));
                let end = alike.map_or(rank + 1, |place| place.ranks.end);
                matches.extend(cost.map(|cost| Run { ranks: rank..end, cost }));
                rank = end;
            }
        }
        matches
    }
}

/// Adjacent words of the index that have the same cost.
struct Run {
    ranks: Range<u32>,
    cost: u8,
}

/// An iterator over the rank and the number of typos of each matching string. Strings are sorted by
/// their typos, then by their shortened words, and then by weight.
pub(crate) struct FuzzyWords<'a> {
    terms: Terms<'a>,
    /// The matches of each word of the query, rarest word first.
    matches: Vec<Vec<Run>>,
    /// The posting lists of the rarest word's matches.
    lists: Vec<List<'a>>,
    heap: BinaryHeap<Reverse<Candidate>>,
    /// The cost and the position of the last candidate.
    done: Option<(u8, u64)>,
    candidates: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The least that the string can cost.
    cost: u8,
    /// The string's position in `Terms::ranking`.
    position: u64,
    /// The posting list that continues after the string, unless the string was put back.
    list: Option<usize>,
}

impl<'a> FuzzyWords<'a> {
    /// Starts a search for the words of a folded query. Returns `None` if no string can match.
    pub(crate) fn new(terms: Terms<'a>, key: &str) -> Option<Self> {
        let words = FuzzyWord::split(key)?;
        let mut matches: Vec<_> = words.iter().map(|word| word.matches(&terms)).collect();
        matches.sort_by_cached_key(|matches| {
            let ranks = matches.iter().flat_map(|run| run.ranks.clone());
            ranks.map(|rank| terms.strings_with(rank).left).sum::<u64>()
        });

        let (rarest, others) = matches.split_first()?;
        let cheapest = others.iter().map(|matches| matches.iter().map(|run| run.cost).min());
        let least_of_others = cheapest.sum::<Option<u8>>()?;

        let mut lists = Vec::new();
        let mut heap = BinaryHeap::new();
        for run in rarest {
            let cost = run.cost + least_of_others;
            for rank in run.ranks.clone() {
                let mut list = terms.strings_with(rank);
                let position = list.next()?;
                heap.push(Reverse(Candidate { cost, position, list: Some(lists.len()) }));
                lists.push(list);
            }
        }

        Some(Self { terms, matches, lists, heap, done: None, candidates: 0 })
    }

    /// Returns the cost of a string, or `None` if it lacks a word of the query.
    fn cost(&self, position: u64) -> Option<u8> {
        let cheapest = |matches: &Vec<Run>| {
            let cost_of = |word: u32| {
                let run = matches.get(matches.partition_point(|run| run.ranks.end <= word))?;
                run.ranks.contains(&word).then_some(run.cost)
            };
            self.terms.words_of(position).filter_map(|word| cost_of(word as u32)).min()
        };

        // Every candidate has the rarest word, so check that one last.
        self.matches[1..].iter().chain(&self.matches[..1]).map(cheapest).sum()
    }
}

impl Iterator for FuzzyWords<'_> {
    type Item = (u32, u8);

    fn next(&mut self) -> Option<(u32, u8)> {
        loop {
            let Reverse(Candidate { cost: least, position, list }) = self.heap.pop()?;
            if let Some(at) = list {
                if let Some(position) = self.lists[at].next() {
                    self.heap.push(Reverse(Candidate { cost: least, position, list }));
                }

                self.candidates += 1;
                if self.candidates == MAX_CANDIDATES {
                    self.heap.retain(|Reverse(candidate)| candidate.list.is_none());
                }
            }

            // A string with several matching words is in several lists. Check it only once.
            if self.done.replace((least, position)) == Some((least, position)) {
                continue;
            }

            let Some(cost) = self.cost(position) else { continue };
            if cost == least {
                return Some((self.terms.ranking.get(position as u32) as u32, cost / TYPO));
            }
            if cost > least {
                self.heap.push(Reverse(Candidate { cost, position, list: None }));
            }
        }
    }
}
