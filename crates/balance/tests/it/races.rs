//! Tests that a pick that overlaps with a change to the backends behaves as if it ran entirely
//! before or entirely after that change.
//!
//! Real threads rarely hit the short window between choosing a backend and starting its call. These
//! tests therefore make the change from inside the iterator or closure that the pick calls.

use std::sync::Once;

use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use test_support::cases;
use voussoir_balance::{Algorithm, Balancer, NoBackend, Pick};
use voussoir_core::ManualClock;

use crate::common::{builder, check, eject, pick_at};

const IDS: &[&str] = &["0", "1", "2", "3", "4", "5"];

#[derive(Clone, Copy, Debug)]
enum State {
    Idle,
    Busy,
    Ejected,
    Unhealthy,
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Drain,
    SetWeightToZero,
    Remove,
    FailChecks,
}

impl Change {
    fn apply(self, balancer: &Balancer<usize>, id: &str) {
        match self {
            Self::Drain => balancer.drain(id).expect("known id"),
            Self::SetWeightToZero => balancer.set_weight(id, 0).expect("known id"),
            Self::Remove => balancer.remove(id).expect("known id"),
            Self::FailChecks => check(balancer, id, "FFF"),
        }
    }
}

fn states() -> impl Strategy<Value = Vec<State>> {
    let state = select(&[State::Idle, State::Busy, State::Ejected, State::Unhealthy]);
    prop::collection::vec(state, IDS.len())
}

fn change() -> impl Strategy<Value = Change> {
    select(&[Change::Drain, Change::SetWeightToZero, Change::Remove, Change::FailChecks])
}

/// Returns a balancer whose backends are in these states, and the calls that keep some of the
/// backends busy. The clock stands still, so the balancer never decides that it is time to probe a
/// backend.
fn prepare(algorithm: Algorithm, states: &[State]) -> (Balancer<usize>, Vec<Pick<usize>>) {
    let builder = builder(algorithm, states.len()).clock(&ManualClock::new()).load_bound(1.0);
    let balancer = builder.build().expect("valid");

    let mut calls = Vec::new();
    for (id, state) in IDS.iter().zip(states) {
        match state {
            State::Idle => {}
            State::Busy => calls.extend((0..3).map(|_| pick_at(&balancer, id))),
            State::Ejected => eject(&balancer, id),
            State::Unhealthy => check(&balancer, id, "FFF"),
        }
    }
    (balancer, calls)
}

/// Returns the index of the picked backend, and ends the call without an outcome.
fn index_of(pick: Result<Pick<usize>, NoBackend>) -> Option<usize> {
    let pick = pick.ok()?;
    let index = *pick.value();
    pick.ignore();
    Some(index)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(1_000, 20_000)))]

    #[test]
    fn pick_ordered_during_a_backend_change_returns_the_old_or_the_new_result(
        states in states(),
        candidates in subsequence(IDS, 1..=IDS.len()).prop_shuffle(),
        change in change(),
        changed in select(IDS),
    ) {
        let (balancer, _calls) = prepare(Algorithm::RoundRobin, &states);
        let once = Once::new();
        let interfere = || once.call_once(|| change.apply(&balancer, changed));

        let before = index_of(balancer.pick_ordered(&candidates));
        let during = index_of(balancer.pick_ordered(candidates.iter().inspect(|_| interfere())));
        let after = index_of(balancer.pick_ordered(&candidates));

        prop_assert!(during == before || during == after, "{before:?}, {during:?}, {after:?}");
    }

    #[test]
    fn a_backend_change_does_not_fail_a_pick_if_call_that_would_succeed_before_and_after(
        algorithm in select(Algorithm::ALL),
        states in states(),
        accepted in subsequence(IDS, 1..=IDS.len()),
        change in change(),
        changed in select(IDS),
    ) {
        let (balancer, _calls) = prepare(algorithm, &states);
        let once = Once::new();

        let before = index_of(balancer.pick_if(|backend| accepted.contains(&backend.id())));
        let during = index_of(balancer.pick_if(|backend| {
            once.call_once(|| change.apply(&balancer, changed));
            accepted.contains(&backend.id())
        }));
        let after = index_of(balancer.pick_if(|backend| accepted.contains(&backend.id())));

        if before.is_some() && after.is_some() {
            prop_assert!(during.is_some());
        }
    }
}
