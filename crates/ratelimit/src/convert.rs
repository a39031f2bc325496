//! Carries the requests of a key over to new limits, so that used tokens stay used.

use std::mem::discriminant;

use crate::bucket::{LeakyBucket, TokenBucket};
use crate::limit::Limit;
use crate::plan::Plan;
use crate::state::State;

/// Returns the state in the plan `new` of a key that has `state` in the plan `old`.
pub(crate) fn convert(old: &Plan, new: &Plan, state: &mut State, now: u64) -> State {
    let mut converted = State::Unused;
    for (new, part) in new.each(&mut converted) {
        // Positions do not matter: a new limit per second must not take over the count of a daily quota.
        let most_similar = old.each(state).min_by_key(|(old, _)| {
            (period_ratio(old, new), discriminant(*old) != discriminant(new), *old != new)
        });
        if let Some((old, state)) = most_similar {
            *part = convert_limit(old, new, state, now);
        }
    }
    converted
}

/// Returns the longer period in thousandths of the shorter one. So an hour is closer to a day than to a second.
fn period_ratio(one: &Limit, other: &Limit) -> u128 {
    let [one, other] = [one, other].map(|limit| limit.rate().1.as_nanos());
    (one.max(other) * 1000).div_ceil(one.min(other))
}

fn convert_limit(old: &Limit, new: &Limit, state: &mut State, now: u64) -> State {
    let (Some(old_algorithm), Some(algorithm)) = (old.algorithm(), new.algorithm()) else {
        return State::Unused;
    };
    // Bring the state up to date, so that the new rate does not apply to the past.
    old_algorithm.consume(state, now, 0);
    let before = old_algorithm.decide(state, now, 0);
    let has_same_period = old.rate().1 == new.rate().1;
    match (old, new) {
        (
            Limit::TokenBucket(TokenBucket(old)) | Limit::LeakyBucket(LeakyBucket(old)),
            Limit::TokenBucket(TokenBucket(new)) | Limit::LeakyBucket(LeakyBucket(new)),
        ) => new.convert(old, state, now),
        (Limit::FixedWindow(old), Limit::FixedWindow(new))
            if has_same_period && old.start() == new.start() =>
        {
            state.clone()
        }
        (Limit::SlidingWindowCounter(_), Limit::SlidingWindowCounter(_)) if has_same_period => {
            state.clone()
        }
        (Limit::SlidingWindowLog(_), Limit::SlidingWindowLog(_)) => state.clone(),
        // The times of the requests are unknown, so all of them count as new.
        _ => {
            let mut converted = State::Unused;
            algorithm.consume(&mut converted, now, before.limit() - before.remaining());
            converted
        }
    }
}
