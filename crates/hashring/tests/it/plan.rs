//! Migration plans against lookups in both rings.

use std::collections::BTreeMap;

use proptest::prelude::*;
use voussoir_hashring::{HashFunction, HashRange, MigrationPlan, Move, Node, Ring, RingLayout};

use crate::common::{Placement, ids, named, nodes, probes, ring, size};

/// Compares the plan with the replicas in both rings for the hashes at and next to every point.
fn check(
    plan: &MigrationPlan,
    before: &Ring,
    after: &Ring,
    count: usize,
) -> Result<(), TestCaseError> {
    let list: Vec<Move<'_>> = plan.moves().collect();
    let ranges: Vec<HashRange> = list.iter().map(|moved| moved.range()).collect();
    prop_assert!(ranges.windows(2).all(|pair| pair[0].through() < pair[1].through()));
    prop_assert!(ranges.iter().map(|range| range.count()).sum::<u128>() <= 1 << 64);
    for hash in probes(before.points().chain(after.points()).map(|point| point.0), 7) {
        let (old, new) = (before.replicas_hashed(hash, count), after.replicas_hashed(hash, count));
        let containing = ranges.iter().filter(|range| range.contains(hash)).count();
        match plan.get_hashed(hash) {
            None => {
                prop_assert_eq!(ids(&old), ids(&new));
                prop_assert_eq!(containing, 0);
            }
            Some(moved) => {
                prop_assert_ne!(ids(&old), ids(&new));
                prop_assert_eq!((moved.before(), moved.after()), (old, new));
                prop_assert_eq!(containing, 1);
            }
        }
    }
    // Adjacent ranges that move between the same nodes are merged.
    for (one, next) in list.iter().zip(list.iter().cycle().skip(1)) {
        let same = one.before() == next.before() && one.after() == next.after();
        let adjacent = one.range().through() == next.range().after();
        prop_assert!(!(same && adjacent) || list.len() == 1);
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(600, 10_000)))]

    #[test]
    fn a_plan_contains_exactly_the_hashes_that_move(
        old in nodes(8),
        new in nodes(8),
        vnodes in (1..10_u32, 1..10_u32),
        count in 0..5_usize,
    ) {
        let (before, after) = (ring(&old, vnodes.0), ring(&new, vnodes.1));
        let plan = before.diff_replicas(&after, count).expect("the same hash function");
        check(&plan, &before, &after, count)?;

        let back = after.diff_replicas(&before, count).expect("the same hash function");
        prop_assert_eq!(format!("{:?}", plan.inverse()), format!("{back:?}"));
        prop_assert!(before.diff_replicas(&before, count).expect("the same ring").is_empty());
    }

    #[test]
    fn each_node_copies_what_it_lacks_from_a_node_that_has_it(
        old in nodes(8),
        new in nodes(8),
        count in 1..4_usize,
    ) {
        let (before, after) = (ring(&old, 4), ring(&new, 4));
        let plan = before.diff_replicas(&after, count).expect("the same hash function");
        let mut transfers: BTreeMap<u64, Vec<(&str, Option<&str>)>> = BTreeMap::new();
        for transfer in plan.transfers() {
            let range = transfers.entry(transfer.range().through()).or_default();
            range.push((transfer.to().id(), transfer.from().map(Node::id)));
        }
        for moved in plan.moves() {
            let (old, new) = (ids(&moved.before()), ids(&moved.after()));
            let missing: Vec<&str> = new.iter().copied().filter(|id| !old.contains(id)).collect();
            let transfers = transfers.remove(&moved.range().through()).unwrap_or_default();
            prop_assert_eq!(transfers.iter().map(|(to, _)| *to).collect::<Vec<_>>(), missing);
            for (_, from) in transfers {
                prop_assert!(from.map_or(old.is_empty(), |from| old.contains(&from)));
                // A node that leaves may have failed, so it is the source only if there is no other.
                let someone_keeps = old.iter().any(|id| new.contains(id));
                prop_assert!(!someone_keeps || new.contains(&from.expect("a source")));
            }
            for id in old {
                let released = plan.released_by(id).any(|range| range == moved.range());
                prop_assert_eq!(released, !new.contains(&id));
            }
        }
        prop_assert!(transfers.is_empty());
        for node in after.nodes() {
            prop_assert!(plan.transfers_to(node.id()).all(|transfer| transfer.to() == node));
        }
    }
}

#[test]
fn a_plan_finds_keys_and_their_hashes() {
    let before = ring(&named(5).collect::<Vec<_>>(), 20);
    let after = before.remove("node-2").expect("known");
    let plan = before.diff(&after).expect("the same hash function");
    let mut moved_keys = 0;
    for key in 0..100_u32 {
        let key = key.to_le_bytes();
        let moved = plan.get(&key);
        let owners = moved.map(|moved| (moved.from(), moved.to()));
        assert_eq!(owners.is_some(), before.get(&key) != after.get(&key));
        if let Some(owners) = owners {
            assert_eq!(owners, (before.get(&key), after.get(&key)));
            moved_keys += 1;
        }
    }
    assert!(moved_keys > 0);
}

#[test]
fn the_first_node_takes_all_hashes() {
    let (empty, one) = (ring(&[], 10), ring(&[Node::new("a")], 10));
    let plan = empty.diff(&one).expect("the same hash function");
    let moves: Vec<_> = plan.moves().collect();
    assert_eq!((moves.len(), moves[0].range().count()), (1, 1 << 64));
    assert_eq!((moves[0].from(), moves[0].to().map(Node::id)), (None, Some("a")));
    assert!((plan.fraction() - 1.0).abs() < 1e-12);
    assert!(empty.diff(&empty).expect("the same ring").is_empty());
}

#[test]
fn the_fraction_is_the_share_of_the_new_node() {
    let before = ring(&named(20).collect::<Vec<_>>(), 100);
    let after = before.add("new").expect("new");
    let plan = before.diff(&after).expect("the same hash function");
    let index = after.nodes().iter().position(|node| node.id() == "new").expect("added");
    let share = after.shares()[index];
    assert!((plan.fraction() - share).abs() < 1e-12);
    let replicas = before.diff_replicas(&after, 3).expect("the same hash function");
    assert!((replicas.fraction() - share).abs() < 0.02, "{}", replicas.fraction());
}

#[test]
fn a_new_machine_with_the_label_of_another_takes_over_its_keys() {
    let before = ring(&[Node::new("a"), Node::new("b"), Node::new("c")], 100);
    let without = before.remove("b").expect("known");
    let after = without.add(Node::new("b-new").with_label("b")).expect("new");
    let plan = before.diff(&after).expect("the same hash function");
    for moved in plan.moves() {
        assert_eq!((ids(&moved.before()), ids(&moved.after())), (vec!["b"], vec!["b-new"]));
    }
    assert!((0.25..0.42).contains(&plan.fraction()));
}

#[test]
fn rings_with_different_hash_functions_have_no_plan() {
    let one = ring(&[Node::new("a")], 10);
    let hash = HashFunction::Xxh3 { seed: 1 };
    let other = Ring::builder().node("a").vnodes(10).hash(hash).build().expect("valid");
    let error = one.diff(&other).expect_err("another seed").to_string();
    assert!(error.contains("xxh3 seed 1") && error.contains("xxh3, as in"), "{error}");
}

#[test]
fn plans_work_with_compatible_layouts() {
    for layout in [RingLayout::Ketama, RingLayout::Nginx] {
        let nodes = ["10.0.0.1:11211", "10.0.0.2:11211", "10.0.0.3:11211"];
        let before = Ring::builder().layout(layout).nodes(nodes).build().expect("valid");
        let after = before.add(Node::new("10.0.0.4:11211").with_weight(2)).expect("new");
        let plan = before.diff(&after).expect("the same hash function");
        check(&plan, &before, &after, 1).expect("exact");
        assert!((0.3..0.5).contains(&plan.fraction()), "{layout:?}: {}", plan.fraction());
    }
}
