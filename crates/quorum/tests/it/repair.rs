//! Tests that hints and Merkle trees bring replicas up to date within their limits, and that
//! `TombstoneGc` removes tombstones.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use voussoir_quorum::{
    HintStore, MerkleExchange, MerkleTree, Nanos, SweepRound, TombstoneGc, TombstoneStatus,
};

/// Returns the bytes of overhead that the store counts for each hint.
fn overhead() -> usize {
    let mut hints = HintStore::new();
    hints.push(Nanos::ZERO, 0_u8, 0_usize, 0).unwrap();
    hints.memory_bytes()
}

proptest! {
    /// `diff` must report a range if and only if the two trees have different contents in it.
    #[test]
    fn a_merkle_diff_reports_exactly_the_ranges_whose_contents_differ(
        ours in prop::collection::btree_map(any::<u64>(), 0..3_u8, 0..60),
        changes in prop::collection::btree_map(any::<u64>(), 0..3_u8, 0..20),
        removed in prop::collection::vec(any::<prop::sample::Index>(), 0..5),
        depth in 1..4_u8,
    ) {
        let mut theirs = ours.clone();
        theirs.extend(&changes);
        for index in removed {
            let keys: Vec<_> = ours.keys().copied().collect();
            if !keys.is_empty() {
                theirs.remove(&keys[index.index(keys.len())]);
            }
        }

        let tree = |contents: &BTreeMap<u64, u8>| {
            let mut tree = MerkleTree::new(depth, [7; 16]).unwrap();
            for (key, version) in contents {
                let hash = tree.hash(&key.to_le_bytes(), &[*version]);
                tree.update(*key, None, Some(hash));
            }
            tree
        };
        let a = tree(&ours);
        let b = tree(&theirs);

        let shift = 64 - 4 * u32::from(depth);
        let differing: BTreeSet<u64> = ours
            .iter()
            .chain(&theirs)
            .filter(|(key, _)| ours.get(key) != theirs.get(key))
            .map(|(key, _)| key >> shift)
            .collect();

        let ranges: Vec<_> = a.diff(&b).unwrap().collect();
        let leaves =
            ranges.iter().flat_map(|range| (range.start() >> shift)..=(range.end() >> shift));
        prop_assert_eq!(leaves.collect::<BTreeSet<u64>>(), differing);
        let sorted_and_joined = ranges.array_windows().all(|[one, next]| one.end() + 1 < *next.start());
        prop_assert!(sorted_and_joined);

        // Updating one tree key by key to the contents of the other makes them equal.
        let mut changed = a.clone();
        for key in ours.keys().chain(theirs.keys()).collect::<BTreeSet<_>>() {
            let hash = |version: Option<&u8>| {
                version.map(|version| a.hash(&key.to_le_bytes(), &[*version]))
            };
            changed.update(*key, hash(ours.get(key)), hash(theirs.get(key)));
        }
        prop_assert_eq!(changed, b);
    }

    /// `pending` must skip expired hints even if `expire` is never called, and even if the hints
    /// were not pushed in the order of their times.
    #[test]
    fn expired_hints_are_never_delivered(
        pushed in prop::collection::vec(0..10_u64, 0..10),
        now in 0..15_u64,
    ) {
        let mut hints = HintStore::new().window(Duration::from_secs(3));
        for &since in &pushed {
            hints.push(Nanos::from_secs(since), "a", since, 0).unwrap();
        }

        let pending = hints.pending(Nanos::from_secs(now), &"a").map(|(_, since)| since);
        prop_assert!(pending.eq(pushed.iter().filter(|since| *since + 3 >= now)));
    }

    /// The times of the hints go back and forth, and acknowledgments change which hint is a
    /// target's oldest.
    #[test]
    fn expire_removes_exactly_the_old_hints_of_all_targets(
        actions in prop::collection::vec((0..4_u8, 0..12_u64, 0..5_u8), 0..60),
    ) {
        let mut hints = HintStore::new().window(Duration::from_secs(3));
        let mut model: Vec<(u8, u64)> = Vec::new();

        for (target, time, action) in actions {
            let now = Nanos::from_secs(time);
            if action < 3 {
                hints.push(now, target, time, 0).unwrap();
                model.push((target, time));
            } else if action == 3 {
                let before = model.len();
                model.retain(|(_, since)| since + 3 >= time);
                prop_assert_eq!(hints.expire(now), before - model.len());
            } else if let Some(at) = model.iter().position(|(to, _)| *to == target) {
                let (first, _) = hints.pending(Nanos::ZERO, &target).next().unwrap();
                prop_assert_eq!(hints.acknowledge(&target, first), 1);
                model.remove(at);
            }
        }
    }

    #[test]
    fn a_hint_store_keeps_hints_in_order_and_stays_within_its_byte_limits(
        actions in prop::collection::vec((0..3_u8, 0..40_usize, 0..4_u8), 0..60),
    ) {
        let overhead = overhead();
        let max_bytes = 10 * (20 + overhead);
        let max_bytes_per_target = 5 * (20 + overhead);
        let mut hints =
            HintStore::new().max_bytes(max_bytes).max_bytes_per_target(max_bytes_per_target);
        let mut model: BTreeMap<u8, Vec<usize>> = BTreeMap::new();

        for (target, bytes, action) in actions {
            let size =
                |hints: &Vec<usize>| hints.iter().map(|bytes| bytes + overhead).sum::<usize>();
            let used: usize = model.values().map(size).sum();
            let waiting = model.entry(target).or_default();
            if action < 3 {
                let needed = bytes + overhead;
                let fits =
                    used + needed <= max_bytes && size(waiting) + needed <= max_bytes_per_target;
                match hints.push(Nanos::ZERO, target, bytes, bytes) {
                    Ok(()) => {
                        prop_assert!(fits);
                        waiting.push(bytes);
                    }
                    Err(error) => prop_assert!(!fits && error.hint == bytes),
                }
            } else if !waiting.is_empty() {
                let at = bytes % waiting.len();
                let (through, _) = hints.pending(Nanos::ZERO, &target).nth(at).unwrap();
                prop_assert_eq!(hints.acknowledge(&target, through), at + 1);
                waiting.drain(..=at);
            }

            let pending: Vec<_> =
                hints.pending(Nanos::ZERO, &target).map(|(_, bytes)| *bytes).collect();
            prop_assert_eq!(&pending, &model[&target]);
            prop_assert_eq!(hints.memory_bytes(), model.values().map(size).sum::<usize>());
        }
    }
}

#[test]
fn hints_expire_after_3_hours_and_the_tombstone_grace_period_must_be_longer() {
    let hour = |hours: u64| Nanos::from_secs(3600 * hours);
    let mut hints = HintStore::new();
    hints.push(hour(0), "a", (), 1).unwrap();
    hints.push(hour(2), "a", (), 1).unwrap();

    assert_eq!(hints.expire(hour(3)), 0);
    assert_eq!(hints.expire(hour(4)), 1);
    assert_eq!(hints.forget(&"a"), 1);
    assert!(hints.is_empty() && hints.memory_bytes() == 0);

    assert!(TombstoneGc::new(Duration::from_hours(3), Duration::from_hours(3)).is_err());
}

#[test]
fn expired_hints_make_room_for_new_ones() {
    let mut hints = HintStore::new().max_bytes(overhead());
    hints.push(Nanos::ZERO, 0_u8, 0_usize, 0).unwrap();

    assert!(hints.push(Nanos::from_secs(3 * 3600), 1, 1, 0).is_err());
    assert!(hints.push(Nanos::from_secs(3 * 3600 + 1), 1, 1, 0).is_ok());
}

fn stored_for(days: u64) -> TombstoneStatus {
    TombstoneStatus::new(&1, Some((&1, Duration::from_secs(days * 24 * 3600))))
}

#[test]
fn gc_keeps_a_tombstone_if_any_node_stored_it_recently_or_has_another_version() {
    let different = TombstoneStatus::new(&1, Some((&2, Duration::MAX)));
    let mut sweep =
        TombstoneGc::default().sweep(["a", "b"], ["old", "absent", "young", "different"]);

    assert_eq!(sweep.next_round(), Some(SweepRound::Ask));
    sweep.on_reply(&"a", &[stored_for(11); 4]);
    sweep.on_reply(&"b", &[stored_for(11), TombstoneStatus::Absent, stored_for(10), different]);

    assert_eq!(sweep.next_round(), Some(SweepRound::Remove));
    assert_eq!(sweep.tombstones(), ["old", "absent"]);
    assert!(!SweepRound::Remove.removes(different) && !SweepRound::Ask.removes(stored_for(11)));
}

#[test]
fn tombstone_gc_removes_nothing_without_a_valid_answer_from_every_node() {
    let mut sweep = TombstoneGc::default().sweep(["a", "b"], ["key"]);
    sweep.next_round();
    for node in ["a", "a", "stranger"] {
        sweep.on_reply(&node, &[stored_for(11)]);
    }
    sweep.on_reply(&"b", &[]);

    assert_eq!(sweep.next_round(), None);
    assert!(sweep.silent().eq([&"b"]));
}

#[test]
fn tombstone_gc_retries_an_unconfirmed_removal_a_limited_number_of_times() {
    let absent = Some(TombstoneStatus::Absent);
    let stored = Some(stored_for(11));

    for (answers, expected_rounds) in [
        (vec![stored, stored, absent], 3),
        (vec![stored, stored, Some(stored_for(0)), absent], 4),
        (vec![stored, None, stored, absent], 4),
        (vec![stored], 9),
    ] {
        let mut sweep = TombstoneGc::default().sweep(["a"], ["key"]);
        let mut rounds = 0;
        while sweep.next_round().is_some() {
            sweep.on_reply(&"a", answers.get(rounds).copied().flatten().as_slice());
            rounds += 1;
        }

        assert_eq!(rounds, expected_rounds, "{answers:?}");
    }
}

#[test]
fn hints_of_size_zero_still_count_toward_max_bytes() {
    let mut hints = HintStore::new().max_bytes(10_000);
    let stored = (0..10_000).take_while(|_| hints.push(Nanos::ZERO, 0_u8, 0_usize, 0).is_ok());
    assert_eq!(stored.count(), 10_000 / overhead());
    assert!(hints.memory_bytes() <= 10_000);
    let error = hints.push(Nanos::ZERO, 0, 0, usize::MAX).unwrap_err();
    assert_eq!((error.needed, error.max), (usize::MAX, 10_000));
}

#[test]
fn diffing_merkle_trees_with_different_depths_or_secrets_is_an_error() {
    let tree = MerkleTree::new(2, [7; 16]).unwrap();
    assert!(tree.diff(&MerkleTree::new(3, [7; 16]).unwrap()).is_err());
    assert!(tree.diff(&MerkleTree::new(2, [8; 16]).unwrap()).is_err());
    assert!(MerkleTree::new(0, [7; 16]).is_err() && MerkleTree::new(6, [7; 16]).is_err());
}

#[test]
fn a_merkle_exchange_takes_one_round_trip_per_tree_level() {
    let here = MerkleTree::new(3, [7; 16]).unwrap();
    let mut there = here.clone();
    let leaves = (0..4096_u64).step_by(3).map(|leaf| leaf << 52);
    leaves.clone().for_each(|position| there.update(position, None, Some(1)));

    let mut exchange = MerkleExchange::new(&here, there.root());
    for _ in 0..3 {
        for node in exchange.requests().collect::<Vec<_>>() {
            exchange.on_response(&here, node, there.children(node).unwrap());
        }
    }
    assert!(std::iter::from_fn(|| exchange.next_range()).map(|range| *range.start()).eq(leaves));
}

#[test]
fn a_merkle_exchange_yields_a_differing_range_as_soon_as_the_range_is_complete() {
    let here = MerkleTree::new(2, [7; 16]).unwrap();
    let mut there = here.clone();
    for leaf in [0, 15, 16] {
        there.update(leaf << 56, None, Some(1));
    }

    let mut exchange = MerkleExchange::new(&here, there.root());
    let mut round_trip = || {
        let node = exchange.request().unwrap();
        exchange.on_response(&here, node, there.children(node).unwrap());

        let ranges = std::iter::from_fn(|| exchange.next_range());
        ranges.map(|range| (range.start() >> 56, range.end() >> 56)).collect::<Vec<_>>()
    };

    assert!(round_trip().is_empty(), "the root");
    assert_eq!(round_trip(), [(0, 0)], "leaves 0 to 15");
    assert_eq!(round_trip(), [(15, 16)], "leaves 16 to 31");
}

/// Requests come from other replicas, so `children` must cope with any level and index.
#[test]
fn merkle_leaves_and_nonexistent_nodes_have_no_children() {
    let tree = MerkleTree::new(2, [7; 16]).unwrap();
    let mut node = MerkleExchange::new(&tree, 1).request().unwrap();

    for (level, index, has_children) in [
        (0, 0, true),
        (0, 1, false),
        (1, 15, true),
        (1, 16, false),
        (2, 0, false),
        (u8::MAX, u32::MAX, false),
    ] {
        node.level = level;
        node.index = index;
        assert_eq!(tree.children(node).is_some(), has_children, "{node:?}");
    }
}

#[test]
fn a_cleared_merkle_tree_equals_a_new_one() {
    let empty = MerkleTree::new(2, [7; 16]).unwrap();
    let mut tree = empty.clone();
    tree.update(42, None, Some(1));

    tree.clear();
    assert_eq!(tree, empty);
}

#[test]
fn a_hint_store_is_not_empty_until_all_targets_have_acknowledged_their_hints() {
    let mut hints = HintStore::new();
    for target in [0_u8, 1] {
        hints.push(Nanos::ZERO, target, 0_usize, 0).unwrap();
    }

    for target in [0, 1] {
        assert!(!hints.is_empty());
        let (id, _) = hints.pending(Nanos::ZERO, &target).next().unwrap();
        hints.acknowledge(&target, id);
    }
    assert!(hints.is_empty());
}

#[test]
fn the_tombstone_grace_period_defaults_to_ten_days_and_can_be_set() {
    let day = Duration::from_hours(24);
    assert_eq!(TombstoneGc::default().grace(), 10 * day);
    assert_eq!(TombstoneGc::new(2 * day, day).unwrap().grace(), 2 * day);
}
