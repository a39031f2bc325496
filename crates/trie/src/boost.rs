//! Changes the weights of a few strings for one query.
//!
//! The strings are looked up and merged with the other hits. Waiting for them to appear among the hits would
//! read the whole index if its weights are equal.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::iter;

use crate::fold::Fold;
use crate::hit::Hit;

/// The boosted strings that match a query.
pub(crate) struct Boosted<'a> {
    percents: BTreeMap<String, u32>,
    /// The hits with their new weights, best last.
    hits: Vec<Hit<'a>>,
}

impl<'a> Boosted<'a> {
    /// `find` returns the hits of the query that have a key.
    pub(crate) fn new(
        fold: Fold,
        boosts: &[(&str, u32)],
        find: impl Fn(&str) -> Vec<Hit<'a>>,
    ) -> Self {
        let mut percents = BTreeMap::new();
        percents.extend(boosts.iter().map(|&(text, percent)| (fold.fold(text), percent)));
        let mut hits = Vec::new();
        for (key, &percent) in &percents {
            let boost = |hit: Hit<'a>| Hit { weight: times(hit.weight, percent), ..hit };
            hits.extend(find(key).into_iter().map(boost));
        }
        // Unlike `sort_by`, this cannot panic if a damaged index makes the order inconsistent.
        let errors = |hit: &Hit<'_>| if hit.by_distance { hit.distance } else { 0 };
        hits.sort_by_cached_key(|hit| (Reverse(errors(hit)), hit.weight, Reverse(hit.stored())));
        Self { percents, hits }
    }

    /// Moves the boosted strings among `all` hits to their new positions.
    pub(crate) fn merge(self, all: impl Iterator<Item = Hit<'a>>) -> impl Iterator<Item = Hit<'a>> {
        let Self { percents, mut hits } = self;
        let mut others = all.filter(move |hit| !percents.contains_key(&hit.key())).peekable();
        iter::from_fn(move || {
            let is_next =
                |hit: &mut Hit<'a>| others.peek().is_none_or(|other| hit.order(other).is_le());
            hits.pop_if(is_next).or_else(|| others.next())
        })
    }
}

/// Returns `percent` of `weight`, at most `u64::MAX`.
fn times(weight: u64, percent: u32) -> u64 {
    u64::try_from(u128::from(weight) * u128::from(percent) / 100).unwrap_or(u64::MAX)
}
