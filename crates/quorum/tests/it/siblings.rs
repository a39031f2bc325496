//! Sibling sets lose no value that nobody has read, and registers keep the last one.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use voussoir_quorum::{ActorId, Dot, DvvSet, PutError, VectorClock, Version};

type Clock = VectorClock<u64>;

/// A clock, and the dots that it covers.
type Context = (Clock, BTreeSet<(u64, u64)>);

/// The naive model of a sibling set: all dots it has ever seen, and those of its values.
#[derive(Clone, Debug, Default, PartialEq)]
struct History {
    seen: BTreeSet<(u64, u64)>,
    values: BTreeMap<(u64, u64), u32>,
}

impl History {
    fn sync(&mut self, other: &Self) {
        let keep = |dot: &(u64, u64), there: &Self| {
            there.values.contains_key(dot) || !there.seen.contains(dot)
        };
        let mut values = self.values.clone();
        values.retain(|dot, _| keep(dot, other));
        values.extend(other.values.iter().filter(|(dot, _)| keep(dot, self)));
        self.values = values;
        self.seen.extend(&other.seen);
    }
}

#[derive(Clone, Copy, Debug)]
enum Act {
    Read(usize, usize),
    Write(usize, usize),
    Delete(usize, usize),
    Sync(usize, usize),
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        (0..3_usize, 0..3_usize).prop_map(|(client, replica)| Act::Read(client, replica)),
        (0..3_usize, 0..3_usize).prop_map(|(client, replica)| Act::Write(client, replica)),
        (0..3_usize, 0..3_usize).prop_map(|(client, replica)| Act::Delete(client, replica)),
        (0..3_usize, 0..3_usize).prop_map(|(from, to)| Act::Sync(from, to)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(if std::env::var_os("VOUSSOIR_LONG").is_some() { 20_000 } else { 500 }))]

    #[test]
    fn sibling_sets_match_a_model_that_remembers_every_dot(acts in prop::collection::vec(act(), 0..40)) {
        let mut sets: [DvvSet<u32, u64>; 3] = Default::default();
        let mut histories: [History; 3] = Default::default();
        let mut contexts: [Context; 3] = Default::default();
        for (value, act) in (0..).zip(acts) {
            match act {
                Act::Read(client, replica) => {
                    contexts[client].0.merge(sets[replica].context());
                    let seen = histories[replica].seen.clone();
                    contexts[client].1.extend(seen);
                }
                Act::Write(client, replica) => {
                    let (context, seen) = &contexts[client];
                    let dot = sets[replica].put(context, &(replica as u64), value).unwrap();
                    let history = &mut histories[replica];
                    history.values.retain(|dot, _| !seen.contains(dot));
                    history.seen.extend(seen);
                    let fresh = (dot.actor, dot.counter);
                    prop_assert!(history.seen.insert(fresh), "every write has its own dot");
                    history.values.insert(fresh, value);
                }
                Act::Delete(client, replica) => {
                    sets[replica].delete(&contexts[client].0);
                    let history = &mut histories[replica];
                    history.values.retain(|dot, _| !contexts[client].1.contains(dot));
                    history.seen.extend(&contexts[client].1);
                }
                Act::Sync(from, to) => {
                    let (set, history) = (sets[from].clone(), histories[from].clone());
                    sets[to].sync(&set);
                    histories[to].sync(&history);
                }
            }
            for (set, history) in sets.iter().zip(&histories) {
                let values: BTreeMap<_, _> = set
                    .siblings()
                    .map(|(dot, value)| ((dot.actor, dot.counter), *value))
                    .collect();
                prop_assert_eq!(&values, &history.values);
                let seen: u64 = set.context().iter().map(|dot| dot.counter).sum();
                prop_assert_eq!(seen as usize, history.seen.len());
            }
        }
        let join = |one: usize, other: usize| {
            let mut joined = sets[one].clone();
            joined.join(&sets[other]);
            joined
        };
        prop_assert_eq!(join(0, 1), join(1, 0));
        prop_assert_eq!(join(2, 2), sets[2].clone());
        let (mut left, mut right) = (join(0, 1), sets[0].clone());
        left.sync(&sets[2]);
        right.sync(&join(1, 2));
        prop_assert_eq!(left, right);
    }
}

/// Two clients write in turn, each with the context of its own last write.
#[test]
fn writes_of_two_clients_leave_two_siblings_instead_of_one_per_write() {
    // With a plain version vector, a write replaces either all values or none.
    let (mut clock, mut values) = (Clock::new(), Vec::new());
    let mut contexts = [Clock::new(), Clock::new()];
    for write in 0..101_usize {
        let context = &contexts[write % 2];
        if *context >= clock {
            values.clear();
        }
        clock.increment(&1).unwrap();
        values.push(write);
        contexts[write % 2] = clock.clone();
    }
    assert_eq!(values.len(), 101);

    let mut key = DvvSet::<usize, u64>::new();
    let mut contexts = [Clock::new(), Clock::new()];
    let mut max = 0;
    for write in 0..101_usize {
        key.put(&contexts[write % 2].clone(), &1, write).unwrap();
        contexts[write % 2] = key.context().clone();
        max = max.max(key.len());
    }
    assert_eq!(key.values().collect::<Vec<_>>(), [&99, &100]);
    assert!(max <= 3, "{max}");
}

#[test]
fn a_client_that_never_reads_gets_an_error_at_the_limit() {
    let mut key = DvvSet::<u8, u64>::new();
    for value in 0..100 {
        key.put(&Clock::new(), &1, value).unwrap();
    }
    let error = key.put(&Clock::new(), &1, 100).unwrap_err();
    assert_eq!(error, PutError::TooManySiblings { max: 100 });
    let all = key.context().clone();
    key.put(&all, &1, 101).unwrap();
    assert_eq!(key.len(), 1);
}

#[test]
fn a_replica_that_lost_data_cannot_write_until_it_has_a_new_id() {
    let actor = ActorId::random();
    let mut key = DvvSet::new();
    key.put(&VectorClock::new(), &actor, "old").unwrap();
    let context = key.context().clone();
    let mut wiped = DvvSet::new();
    let error = wiped.put(&context, &actor, "new").unwrap_err();
    assert_eq!(error, PutError::UnknownContext { seen: 1, known: 0 });
    let renewed = ActorId::random();
    wiped.put(&context, &renewed, "new").unwrap();
    key.sync(&wiped);
    assert_eq!(key.values().collect::<Vec<_>>(), [&"new"]);
}

#[test]
fn no_write_is_lost_if_the_same_backup_is_restored_several_times() {
    let values_with = |actor_at_start: fn() -> ActorId| {
        let mut backup = DvvSet::new();
        backup.put(&VectorClock::new(), &actor_at_start(), 0).unwrap();
        let mut other = backup.clone();
        for value in [1, 2, 3] {
            let mut restored = backup.clone();
            restored.put(backup.context(), &actor_at_start(), value).unwrap();
            other.sync(&restored);
        }
        other.len()
    };
    assert_eq!(values_with(ActorId::random), 3);
    assert_eq!(values_with(|| ActorId::from_bits(7)), 1, "a stored id loses writes");
}

/// A key is written again after its tombstone was removed, and a client still has an old context.
#[test]
fn count_from_protects_new_values_from_old_contexts() {
    let survives = |first: Option<Dot<u64>>| {
        let mut key = DvvSet::<&str, u64>::new();
        key.put(&Clock::new(), &1, "deleted").unwrap();
        let old = key.context().clone();
        let mut key = DvvSet::new();
        if let Some(first) = first {
            key.count_from(&first);
            assert!(key.is_empty());
        }
        key.put(&Clock::new(), &1, "new").unwrap();
        // This client has not read "new".
        key.put(&old, &1, "newest").unwrap();
        key.values().any(|value| *value == "new")
    };
    assert!(!survives(None), "the dots from before the deletion are used again");
    assert!(survives(Some(Dot::new(1, 1_000))));
    let mut key = DvvSet::<u8, u64>::new();
    key.put(&Clock::new(), &1, 1).unwrap();
    key.count_from(&Dot::new(1, 1_000));
    assert_eq!(key.context().get(&1), 1, "the actor has already written the key");
}

/// A known state could only be reached by replaying its writes.
#[test]
fn a_set_is_created_from_a_clock_and_siblings() {
    let mut original = DvvSet::<&str, u64>::new();
    original.put(&Clock::new(), &2, "a").unwrap();
    original.put(&Clock::new(), &1, "b").unwrap();
    let context = original.context().clone();
    let mut siblings: Vec<_> = original.siblings().map(|(dot, value)| (*dot, *value)).collect();
    siblings.reverse();
    assert_eq!(DvvSet::from_parts(context.clone(), siblings), Some(original));

    let dot = Dot::new(1, 1);
    for invalid in [vec![(Dot::new(1, 2), "unseen")], vec![(dot, "one"), (dot, "two")]] {
        assert_eq!(DvvSet::from_parts(context.clone(), invalid), None);
    }
}
