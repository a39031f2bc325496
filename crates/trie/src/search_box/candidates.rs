//! Reads strings from posting lists, and returns them in the order of their costs.
//!
//! The lists come in groups, each with the least that its strings can cost. A string waits in a
//! heap until no unread string can come before it, so strings come out in order, and a search can
//! stop after a few.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

use crate::format::terms::Terms;
use crate::format::tree::Place;
use crate::query::best::Best;
use crate::query::budget::{Budget, LOOKUP};
use crate::query::postings::MergedPostings;

/// Returns whether the caller wants the string with a rank. `None` wants all strings.
pub(crate) type IsWanted<'f> = Option<&'f dyn Fn(u32) -> bool>;

/// The strings that may match a query, sorted by a cost of type `C`, and then by weight.
pub(crate) struct Candidates<'a, C> {
    terms: Terms<'a>,
    /// The groups of strings, each with the least that they can cost, cheapest first.
    unread: VecDeque<(C, MergedPostings<'a>)>,
    last_read: Option<Candidate<C>>,
    found: BinaryHeap<Reverse<Candidate<C>>>,
}

/// A string and its cost. The field order makes the best candidate the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<C> {
    cost: C,
    /// The string's position in `Terms::ranking`.
    position: u64,
}

impl<'a, C: Copy + Ord> Candidates<'a, C> {
    /// Starts to read the strings that have the words in `groups`. Each group comes with the least
    /// cost of the strings that are in no earlier group, and these costs must increase.
    pub(crate) fn new(terms: Terms<'a>, groups: impl IntoIterator<Item = (C, Vec<Place>)>) -> Self {
        let merge = |places| MergedPostings::new(Best::below_any(terms.words, places));
        let unread = groups.into_iter().map(|(least, places)| (least, merge(places))).collect();
        Self { terms, unread, last_read: None, found: BinaryHeap::new() }
    }

    /// Returns the rank and the cost of the next string, which can be a repetition. Once the budget
    /// is spent, returns only the strings that were already found.
    ///
    /// `cost_at` returns the cost of the string at a position, or `None` if it does not match.
    /// That is most of the work, so unwanted strings are skipped before it.
    pub(crate) fn next(
        &mut self,
        is_wanted: IsWanted<'_>,
        budget: &mut Budget,
        mut cost_at: impl FnMut(&Terms<'a>, u64, &mut Budget) -> Option<C>,
    ) -> Option<(u32, C)> {
        while !self.is_best_known() && !budget.is_spent() {
            let Some(candidate) = self.read(budget) else { break };

            // A string with several matching words is in several lists. Check it only once.
            if self.last_read.replace(candidate) != Some(candidate)
                && is_wanted.is_none_or(|is_wanted| is_wanted(self.rank_at(candidate.position)))
                && let Some(cost) = cost_at(&self.terms, candidate.position, budget)
            {
                self.found.push(Reverse(Candidate { cost, ..candidate }));
            }
        }

        let Reverse(Candidate { cost, position }) = self.found.pop()?;
        Some((self.rank_at(position), cost))
    }

    fn rank_at(&self, position: u64) -> u32 {
        self.terms.ranking.get(position as u32) as u32
    }

    fn is_best_known(&self) -> bool {
        self.found.peek().is_some_and(|&Reverse(best)| Some(best) <= self.last_read)
    }

    fn read(&mut self, budget: &mut Budget) -> Option<Candidate<C>> {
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
}
