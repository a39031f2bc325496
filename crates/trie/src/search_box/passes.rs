//! The searches of a query whose work depends on the rows, and which therefore share a budget.
//!
//! Each pass tolerates more than the one before it, and starts only when the user asks for more
//! hits. So the budget goes to the closest matches first.

use std::slice;

use crate::hit::{Hit, Query};
use crate::index::Index;
use crate::query::best::Best;
use crate::query::budget::Budget;
use crate::query::fuzzy::Fuzzy;
use crate::query::fuzzy_words::FuzzyWords;
use crate::query::osa::Osa;
use crate::query::roots;
use crate::query::typed_word::TypedWord;

/// A way to match a name, with the number of typos that it tolerates.
#[derive(Clone, Copy)]
enum Pass {
    /// The name has the query's words, each with up to this many typos.
    Words(u8),
    /// The name begins with the query, except for this many typos.
    Prefix(u8),
}

const PASSES: &[Pass] =
    &[Pass::Words(0), Pass::Words(1), Pass::Prefix(1), Pass::Words(2), Pass::Prefix(2)];

/// The state of a pass that has started.
enum Running<'a> {
    Words(Box<FuzzyWords<'a>>),
    Prefix { names: Box<Best<'a>>, distance: u8 },
}

/// An iterator over the hits of all passes. It can return a row several times.
pub(super) struct Passes<'a> {
    index: &'a Index,
    query: &'a str,
    /// The folded query.
    key: String,
    budget: Budget,
    running: Option<Running<'a>>,
    remaining: slice::Iter<'static, Pass>,
}

impl<'a> Passes<'a> {
    pub(super) fn new(index: &'a Index, query: &'a str, key: String) -> Self {
        let budget = Budget::for_one_query();
        Self { index, query, key, budget, running: None, remaining: PASSES.iter() }
    }

    fn start_words(&mut self, edits: u8) -> Option<Running<'a>> {
        let words = TypedWord::split(&self.key, edits);
        // If no word is long enough for this many typos, the pass would repeat an earlier one.
        if words.iter().all(|word| word.edits < edits) {
            return None;
        }

        let search = FuzzyWords::new(self.index.terms()?, &words, &mut self.budget)?;
        Some(Running::Words(Box::new(search)))
    }

    fn start_prefix(&mut self, distance: u8) -> Option<Running<'a>> {
        let key = self.key.trim_end();
        if Fuzzy::auto().edits_for(key.chars().count()) < distance {
            return None;
        }

        let tree = self.index.tree();
        let osa = Osa::new(key, distance, 0)?;
        let roots = roots::find_within(tree, &osa, distance, true, &mut self.budget)?;

        let places = roots.iter().filter(|root| root.distance == distance).map(|root| root.place);
        let closer = roots::ranks_within(&roots, distance - 1);
        Some(Running::Prefix { names: Box::new(Best::below_all(tree, places, closer)), distance })
    }

    fn next_of_pass(&mut self) -> Option<Hit<'a>> {
        match self.running.as_mut()? {
            Running::Words(search) => {
                let (rank, distance) = search.next(&mut self.budget)?;
                Some(Hit { distance, query: Query::FuzzyWords(self.query), ..self.index.hit(rank) })
            }
            Running::Prefix { names, distance } => {
                let (_, rank) = names.next()?;
                let query = Query::Prefix(self.query.trim_end());
                Some(Hit { distance: *distance, query, ..self.index.hit(rank) })
            }
        }
    }
}

impl<'a> Iterator for Passes<'a> {
    type Item = Hit<'a>;

    fn next(&mut self) -> Option<Hit<'a>> {
        loop {
            let hit = self.next_of_pass();
            if hit.is_some() || self.budget.is_spent() {
                return hit;
            }

            self.running = match *self.remaining.next()? {
                Pass::Words(edits) => self.start_words(edits),
                Pass::Prefix(distance) => self.start_prefix(distance),
            };
        }
    }
}
