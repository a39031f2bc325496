//! A linearizability checker for long histories of one key. The checker in `stateright` takes
//! exponential time, so it only suits short histories.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

/// The value of a key that does not exist. Every other value is written at most once.
pub(crate) const NIL: u64 = 0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) writes: bool,
    pub(crate) value: u64,
    pub(crate) start: Duration,
    /// When the reply arrived, or `None` for a write without a reply, which may take effect at any
    /// later time or never.
    pub(crate) end: Option<Duration>,
}

/// One possible state of the key that is consistent with the history so far.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct State {
    value: u64,
    /// The indexes of the calls that are still running, but have already taken effect.
    done: BTreeSet<usize>,
    /// How many of the deletions that got no reply have taken effect.
    deletions: usize,
}

/// Checks that a history is linearizable, by tracking all states that the key could have over time.
/// Returns the first call that fits none of those states as the error.
pub(crate) fn check(calls: &[Call]) -> Result<(), Call> {
    let mut events = Vec::new();
    for (index, call) in calls.iter().enumerate() {
        // A write that got no reply matters only if somebody read its value. The write must then
        // have taken effect before the first such read ended, so treat that time as the write's
        // end. Deletions that got no reply are counted separately, in `deletions`.
        let reads =
            calls.iter().filter(|it| !it.writes && it.value == call.value && it.value != NIL);
        let end = call.end.or_else(|| reads.filter_map(|read| read.end).min());
        events.extend((end.is_some() || call.value == NIL).then_some((call.start, false, index)));
        events.extend(end.map(|end| (end.max(call.start), true, index)));
    }
    events.sort_unstable();

    let mut states = vec![State::default()];
    let mut running = BTreeSet::new();
    let mut deletions = 0;
    for (_, ends, index) in events {
        if calls[index].end.is_none() && calls[index].value == NIL {
            deletions += 1;
        } else if ends {
            states = finish(index, calls, &running, deletions, states);
            running.remove(&index);
        } else {
            running.insert(index);
        }
        if states.is_empty() {
            return Err(calls[index]);
        }
    }
    Ok(())
}

/// Applies the running calls in every possible order until the call `last` has taken effect.
/// Returns the resulting states.
fn finish(
    last: usize,
    calls: &[Call],
    running: &BTreeSet<usize>,
    deletions: usize,
    mut open: Vec<State>,
) -> Vec<State> {
    let mut seen = HashSet::new();
    let mut finished = Vec::new();
    while let Some(mut state) = open.pop() {
        if !seen.insert(state.clone()) {
            continue;
        }
        if state.done.remove(&last) {
            finished.push(state);
            continue;
        }

        for &index in running.difference(&state.done) {
            let Call { writes, value, .. } = calls[index];
            let fits = writes || value == state.value;
            if fits || (value == NIL && state.deletions < deletions) {
                let done = &state.done | &[index].into();
                open.push(State { value, done, deletions: state.deletions + usize::from(!fits) });
            }
        }
    }
    finished
}

#[test]
fn our_linearizability_checker_agrees_with_the_stateright_crate_on_short_histories() {
    use rand::{RngExt, SeedableRng};
    use stateright::semantics::register::{Register, RegisterOp, RegisterRet};
    use stateright::semantics::{ConsistencyTester, LinearizabilityTester};

    let mut valid = 0;
    for seed in 0..2_000 {
        let mut random = rand::rngs::SmallRng::seed_from_u64(seed);
        let mut calls = Vec::new();
        let mut events = Vec::new();

        for index in 0..6 {
            let writes = index < 3;
            let is_nil = random.random_bool(0.3);
            let value = if writes { index as u64 + 1 } else { random.random_range(1..=3) };
            let start = Duration::from_secs(random.random_range(0..20));
            let end = start + Duration::from_secs(random.random_range(0..10));
            let end = (!writes || random.random_bool(0.7)).then_some(end);
            calls.push(Call { writes, value: if is_nil { NIL } else { value }, start, end });
            events.push((start, false, index));
            events.extend(end.map(|end| (end, true, index)));
        }

        events.sort_unstable();
        let mut oracle = LinearizabilityTester::new(Register(NIL));
        for (_, ends, index) in events {
            let Call { writes, value, .. } = calls[index];
            match (ends, writes) {
                (false, true) => oracle.on_invoke(index, RegisterOp::Write(value)),
                (false, false) => oracle.on_invoke(index, RegisterOp::Read),
                (true, true) => oracle.on_return(index, RegisterRet::WriteOk),
                (true, false) => oracle.on_return(index, RegisterRet::ReadOk(value)),
            }
            .unwrap();
        }

        assert_eq!(check(&calls).is_ok(), oracle.is_consistent(), "seed {seed}: {calls:?}");
        valid += usize::from(oracle.is_consistent());
    }
    assert!((100..1_900).contains(&valid), "{valid}");
}
