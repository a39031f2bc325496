//! Searches for strings whose words differ from a query's by more than typos: the spaces are in
//! other places, or the string lacks some words.
//!
//! The cost of a string is that of the cheapest way through the query, in which each step either
//! uses a [`Reading`] that the string has, or omits a word.

use std::cell::LazyCell;
use std::cmp::Reverse;

use crate::fold::Fold;
use crate::format::stored;
use crate::format::strings::Strings;
use crate::format::terms::Terms;
use crate::format::tree::Place;
use crate::query::budget::{Budget, LOOKUP};
use crate::search_box::candidates::{Candidates, IsWanted};
use crate::search_box::readings::Reading;
use crate::search_box::typed_word::{
    MISSING_SYMBOL, Run, TYPO, postings_len, ranking_cost, typos_in,
};
use crate::words::{Letters, words};

/// If words may be omitted, a word that no string has may have a typo from this many characters on.
/// Shorter words resemble too many others to be the only evidence for a hit.
pub(crate) const MISSPELLED_FROM: usize = 5;

/// What each character of a word is worth, even if all strings have the word. This keeps `beatles`
/// more important than `the` in a catalog that has more records of the Beatles than of The Who.
const BASE_IMPORTANCE: u32 = 4;

/// How far a string is from the query. The field order makes the closest string the least.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cost {
    /// The importance of the omitted words.
    importance: u32,
    /// The cost of the words, in which a wrong space and an omitted character count as typos.
    spelling: u32,
    /// How many of the omitted words occur in other strings.
    known_words: usize,
}

impl Cost {
    pub(crate) fn of_spelling(spelling: u32) -> Self {
        Self { spelling, ..Self::default() }
    }

    pub(crate) fn distance(self) -> u8 {
        typos_in(self.spelling)
    }

    fn plus(self, other: Self) -> Self {
        Self {
            importance: self.importance + other.importance,
            spelling: self.spelling + other.spelling,
            known_words: self.known_words + other.known_words,
        }
    }

    fn for_ranking(self) -> Self {
        let shortening = self.spelling % TYPO;
        Self { spelling: self.spelling - shortening + ranking_cost(shortening), ..self }
    }
}

/// A search whose strings are sorted by what they lack, then by their wrong spaces and typos, and
/// then by weight.
pub(crate) struct LooseWords<'a> {
    matcher: Matcher<'a>,
    candidates: Candidates<'a, Cost>,
}

impl<'a> LooseWords<'a> {
    pub(crate) fn respaced(terms: Terms<'a>, matcher: Matcher<'a>) -> Self {
        // Each hit has a reading with a wrong space, and also a reading for each typed word. Any
        // of these sets of readings therefore leads to all hits, so take the rarest.
        let respaced = matcher.readings.iter().filter(|reading| reading.wrong_spaces > 0);
        let respaced = respaced.flat_map(|reading| reading.rarest(&terms)).copied().collect();
        let sets = matcher.evidence(&terms).into_iter().chain([respaced]);
        let rarest = sets.min_by_key(|runs| postings_len(&terms, runs));

        let least = Cost::of_spelling(TYPO).for_ranking();
        let groups = rarest.map(|runs| (least, places(&runs)));
        Self { candidates: Candidates::new(terms, groups), matcher }
    }

    pub(crate) fn partial(
        terms: Terms<'a>,
        mut matcher: Matcher<'a>,
        omissions: &Omissions<'_>,
    ) -> Self {
        let evidence = matcher.evidence(&terms);
        matcher.omissions = (0..evidence.len()).map(|number| omissions.cost(number)).collect();
        matcher.max_omitted = omissions.max_known_words();

        // Read the strings with the most important word first. A string that turns up later lacks
        // all the words before its own, which gives its least cost.
        let mut words: Vec<_> = evidence.iter().zip(&matcher.omissions).collect();
        words.sort_by_key(|(runs, omission)| (!runs.is_empty(), Reverse(omission.importance)));
        let mut least = Cost::default();
        let mut groups = Vec::new();
        for (runs, &omission) in words {
            if !runs.is_empty() && least.known_words <= matcher.max_omitted {
                groups.push((least.for_ranking(), places(runs)));
            }
            least = least.plus(omission);
        }

        Self { candidates: Candidates::new(terms, groups), matcher }
    }

    /// Returns the rank and the cost of the next string, which can be a repetition.
    pub(crate) fn next(
        &mut self,
        is_wanted: IsWanted<'_>,
        budget: &mut Budget,
    ) -> Option<(u32, Cost)> {
        self.candidates
            .next(is_wanted, budget, |terms, at, budget| self.matcher.cost(terms, at, budget))
    }
}

/// The facts about all rows that decide what omitting a typed word costs.
pub(crate) struct Omissions<'q> {
    pub(crate) query: &'q Letters,
    pub(crate) words: Vec<Frequency>,
    pub(crate) all_postings: u64,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Frequency {
    /// Whether a string has the word as it was typed.
    pub(crate) is_known: bool,
    /// The size of the posting lists of the word's matches.
    pub(crate) postings: u64,
}

impl<'q> Omissions<'q> {
    pub(crate) fn new(query: &'q Letters) -> Self {
        Self { query, words: vec![Frequency::default(); query.len()], all_postings: 0 }
    }

    fn max_known_words(&self) -> usize {
        self.words.iter().filter(|word| word.is_known).count().div_ceil(2)
    }

    /// Returns the cost of omitting the word with `number`. Long words and rare words say most
    /// about what the user wants, so they are the most important.
    fn cost(&self, number: usize) -> Cost {
        let Frequency { is_known, postings } = self.words[number];
        let characters = self.query.word(number).chars().count() as u32;
        let rarity = self.all_postings.checked_div(postings);
        let worth = rarity.map_or(0, |rarity| BASE_IMPORTANCE + rarity.max(1).ilog2());

        // If the word was misspelled, its matches are a guess, so it counts as a shorter word.
        let certain = if is_known { characters } else { characters.saturating_sub(2).max(1) };
        Cost {
            importance: certain * worth,
            spelling: characters * TYPO,
            known_words: is_known.into(),
        }
    }
}

fn places(runs: &[Run]) -> Vec<Place> {
    runs.iter().map(|run| run.place).collect()
}

pub(crate) struct Matcher<'a> {
    strings: Strings<'a>,
    /// The readings, sorted by their first typed word.
    readings: Vec<Reading>,
    /// The query's symbols, with `None` for those that only other segments have.
    symbols: Vec<Option<Run>>,
    /// The cost of omitting each typed word. Empty if none may be omitted.
    omissions: Vec<Cost>,
    /// How many of the words that other strings have may be omitted.
    max_omitted: usize,
    /// The ranks of the current string's words. This is a field to save allocations.
    words: Vec<u32>,
    /// For each number of typed words, the least cost of that beginning of the query.
    costs: Vec<Option<Cost>>,
}

impl<'a> Matcher<'a> {
    pub(crate) fn new(
        strings: Strings<'a>,
        query: &Letters,
        readings: Vec<Reading>,
        symbols: Vec<Option<Run>>,
    ) -> Self {
        Self {
            strings,
            readings,
            symbols,
            omissions: Vec::new(),
            max_omitted: 0,
            words: Vec::new(),
            costs: vec![None; query.len() + 1],
        }
    }

    fn evidence(&self, terms: &Terms<'_>) -> Vec<Vec<Run>> {
        Reading::evidence(&self.readings, terms, self.costs.len() - 1)
    }

    fn cost(&mut self, terms: &Terms<'_>, position: u64, budget: &mut Budget) -> Option<Cost> {
        let Self { strings, readings, symbols, omissions, max_omitted, words, costs } = self;
        words.clear();
        words.extend(terms.words_of(position).map(|word| word as u32));
        budget.spend(words.len() + costs.len() + readings.len() + symbols.len());

        let spaced = LazyCell::new(|| spaced_words(strings, terms.ranking.get(position as u32)));
        let mut cost_of = |reading: &Reading| {
            if !reading.leading.iter().all(|run| run.is_in(words)) {
                return None;
            }

            let first = reading.last.first()?.place.ranks.first;
            let ranks = words[words.partition_point(|&rank| rank < first)..].iter().copied();
            let mut cost = Run::least_cost(&reading.last, ranks.inspect(|_| budget.spend(1)))?;

            // A forward list has no order, so only the text shows whether pieces are neighbors.
            if !reading.leading.is_empty() {
                budget.spend(LOOKUP + spaced.len());
                cost = cost_of_neighbors(reading, &spaced)?;
            }
            Some(Cost::of_spelling(cost + reading.wrong_spaces * TYPO))
        };

        costs.fill(None);
        costs[0] = Some(Cost::default());
        let mut rest = readings.iter().peekable();
        for number in 0..costs.len() - 1 {
            let before = costs[number];
            let mut step = |end: usize, cost: Option<Cost>| {
                let sum = before.zip(cost).map(|(before, cost)| before.plus(cost));
                if sum.is_some() && costs[end].is_none_or(|least| sum < Some(least)) {
                    costs[end] = sum;
                }
            };

            step(number + 1, omissions.get(number).copied());
            while let Some(reading) = rest.next_if(|reading| reading.typed.start == number) {
                step(reading.typed.end, before.and_then(|_| cost_of(reading)));
            }
        }

        let cost = costs.last().copied()??;
        let is_missing = |symbol: &&Option<Run>| !symbol.is_some_and(|run| run.is_in(words));
        let missing_symbols = symbols.iter().filter(is_missing).count() as u32;
        let cost = cost.plus(Cost::of_spelling(missing_symbols * MISSING_SYMBOL));

        // A string can be a candidate and yet match nothing, if its pieces are not neighbors.
        let has_a_word = omissions.is_empty()
            || cost.importance < omissions.iter().map(|omission| omission.importance).sum();
        (has_a_word && cost.known_words <= *max_omitted).then(|| cost.for_ranking())
    }
}

/// Returns the cost of the last word of `reading`, if `spaced` has its words side by side.
fn cost_of_neighbors(reading: &Reading, spaced: &str) -> Option<u32> {
    let whole = format!(" {} ", reading.phrase);
    if spaced.contains(&whole) {
        return Some(0);
    }

    let shortened = reading.last.iter().map(|run| run.cost).max();
    shortened.filter(|_| spaced.contains(whole.trim_end()))
}

/// Returns the words of the key with `rank`, with one space before and after each.
fn spaced_words(strings: &Strings<'_>, rank: u64) -> String {
    let stored = strings.get(rank as u32);
    let key = String::from_utf8_lossy(stored::split(Fold::ALL, &stored).0);
    words(&key).flat_map(|word| [" ", word]).chain([" "]).collect()
}
