//! Changes the weights of a few strings for one query.
//!
//! The strings are looked up and merged with the other hits. Waiting for them to appear among the
//! hits would read the whole index if its weights are equal.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter;

use crate::fold::Fold;
use crate::hit::Hit;
use crate::weight::Weight;

/// The boosted strings that match a query.
pub(crate) struct Boosted<'a, W> {
    percents: BTreeMap<String, u32>,
    /// The hits with their new weights, best last.
    hits: Vec<Hit<'a, W>>,
}

impl<'a, W: Weight> Boosted<'a, W> {
    /// `find` returns the hits of the query that have a key.
    pub(crate) fn new(
        fold: Fold,
        boosts: &[(&str, u32)],
        find: impl Fn(&str) -> Vec<Hit<'a, W>>,
    ) -> Self {
        let mut percents = BTreeMap::new();
        percents.extend(boosts.iter().map(|&(text, percent)| (fold.fold(text), percent)));

        let mut hits = Vec::new();
        for (key, &percent) in &percents {
            let boost = |hit: Hit<'a, W>| Hit { weight: hit.weight.times_percent(percent), ..hit };
            hits.extend(find(key).into_iter().map(boost));
        }

        // Unlike `sort_by`, this cannot panic if a damaged index makes the order inconsistent.
        let errors = |hit: &Hit<'_, W>| if hit.by_distance { hit.distance } else { 0 };
        hits.sort_by_cached_key(|hit| (Reverse(errors(hit)), hit.weight, Reverse(hit.stored())));
        Self { percents, hits }
    }

    /// Moves the boosted strings among `all` hits to their new positions.
    pub(crate) fn merge(
        self,
        all: impl Iterator<Item = Hit<'a, W>>,
    ) -> impl Iterator<Item = Hit<'a, W>> {
        let Self { percents, mut hits } = self;
        let mut others = all.filter(move |hit| !percents.contains_key(&hit.key())).peekable();
        iter::from_fn(move || {
            let is_next =
                |hit: &mut Hit<'a, W>| others.peek().is_none_or(|other| hit.order(other).is_le());
            hits.pop_if(is_next).or_else(|| others.next())
        })
    }
}
