//! Compares the ring with a simple model that does a linear search of its sorted points.

use proptest::prelude::*;
use test_support::cases;
use voussoir_core::internal::Random;
use voussoir_hashring::Node;

use crate::common::{NaiveRing, Placement, ids, named, nodes, points, probes, ring, shuffled};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(400, 4000)))]

    #[test]
    fn owners_and_replicas_agree_with_the_model(
        nodes in nodes(14),
        vnodes in 1..20_u32,
        seed in any::<u64>(),
    ) {
        let ring = ring(&nodes, vnodes);
        let model = NaiveRing::new(&nodes, vnodes);
        prop_assert!(points(&ring).eq(model.points()));

        for (number, hash) in
            probes(model.points().map(|point| point.0), seed).into_iter().enumerate()
        {
            prop_assert_eq!(ring.get_hashed(hash).map(Node::id), model.owner(hash));
            if number % 7 == 0 {
                prop_assert_eq!(ids(ring.candidates_hashed(hash)), model.candidates(hash));
            }
        }
    }

    #[test]
    fn adding_or_removing_a_node_gives_the_same_ring_as_building_from_scratch(
        given in nodes(8),
        vnodes in 1..12_u32,
        weight in 0..5_u32,
        seed in any::<u64>(),
    ) {
        let node = Node::new("new").with_weight(weight);
        let before = ring(&given, vnodes);
        let after = before.with_node(node.clone()).expect("new");

        let mut nodes = given;
        nodes.push(node);
        let expected = ring(&shuffled(&nodes, seed), vnodes);
        prop_assert_eq!(&after, &expected);
        prop_assert!(after.ranges().eq(expected.ranges()));

        prop_assert_eq!(&after.without_node("new").expect("known"), &before);
    }

    #[test]
    fn the_ranges_of_a_ring_cover_every_hash_exactly_once(nodes in nodes(10), vnodes in 1..20_u32) {
        let ring = ring(&nodes, vnodes);
        let mut covered = 0;
        for (range, owner) in ring.ranges() {
            covered += range.count();
            for hash in [range.after().wrapping_add(1), range.through()] {
                prop_assert_eq!(ring.get_hashed(hash), Some(owner));
            }
        }

        let has_owners = points(&ring).next().is_some();
        prop_assert_eq!(covered, if has_owners { 1 << 64 } else { 0 });
        let sum: f64 = ring.shares().values().sum();
        prop_assert!((sum - f64::from(u8::from(has_owners))).abs() < 1e-9);
    }
}

#[test]
fn a_ring_of_ten_thousand_nodes_agrees_with_the_model() {
    let nodes: Vec<Node> = named(10_000).collect();
    let ring = ring(&nodes, 16);
    let model = NaiveRing::new(&nodes, 16);

    let mut random = Random::seeded(1);
    for _ in 0..50 {
        let hash = random.next_u64();
        assert_eq!(ring.get_hashed(hash).map(Node::id), model.owner(hash));
    }
    assert_eq!(ring.candidates(b"key").count(), 10_000);
}
