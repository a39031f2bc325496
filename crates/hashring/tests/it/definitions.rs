//! Compares Maglev and rendezvous hashing with naive implementations of their definitions.

use proptest::prelude::*;
use test_support::cases;
use voussoir_core::internal::Random;
use voussoir_hashring::{Maglev, Node, Rendezvous};
use xxhash_rust::xxh3::xxh3_64;

use crate::common::nodes;

/// Builds the lookup table as in the Maglev paper, with an explicit permutation of all slots for
/// each node. To honor weights, each round adds a node's weight to its credit, and claiming a slot
/// costs as much credit as the highest weight of any node.
fn maglev_table(nodes: &[Node], slots: u32) -> Vec<Option<String>> {
    let mut nodes: Vec<&Node> = nodes.iter().filter(|node| node.weight() > 0).collect();
    nodes.sort_by_key(|node| node.id());
    let permutations: Vec<Vec<usize>> = nodes
        .iter()
        .map(|node| {
            let mut random = Random::seeded(xxh3_64(node.label().as_bytes()));
            let offset = random.next_u64() % u64::from(slots);
            let skip = random.next_u64() % u64::from(slots - 1) + 1;
            let nth = |n: u64| (offset + n * skip) % u64::from(slots);
            (0..u64::from(slots)).map(|n| nth(n) as usize).collect()
        })
        .collect();

    let cost = nodes.iter().map(|node| u64::from(node.weight())).max().unwrap_or(0);
    let mut credit = vec![cost.saturating_sub(1); nodes.len()];
    let mut table = vec![None; slots as usize];
    while !nodes.is_empty() && table.contains(&None) {
        for (index, node) in nodes.iter().enumerate() {
            credit[index] += u64::from(node.weight());
            let free = permutations[index].iter().find(|&&slot| table[slot].is_none());
            if let Some(&slot) = free.filter(|_| credit[index] >= cost) {
                credit[index] -= cost;
                table[slot] = Some(node.id().to_owned());
            }
        }
    }

    table
}

/// Returns the node's cost for a key, which is `-ln(score) / weight`. The node with the lowest cost
/// owns the key.
fn rendezvous_cost(node: &Node, hash: u64) -> f64 {
    let seed = xxh3_64(node.label().as_bytes());
    // The score is `seed ^ hash` passed through the mixing function of `Random`. `next_u64` adds
    // this constant before it mixes, so subtract it first.
    let score = Random::seeded((seed ^ hash).wrapping_sub(0x9E37_79B9_7F4A_7C15)).next_u64();
    let score = (score | 1) as f64 / 2.0_f64.powi(64);
    -score.ln() / f64::from(node.weight())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(200, 2000)))]

    #[test]
    fn maglev_fills_the_table_as_in_the_paper(
        nodes in nodes(12),
        slots in prop_oneof![Just(13_u32), Just(101), Just(251)],
        seed in any::<u64>(),
    ) {
        let maglev = Maglev::with_slots(nodes.clone(), slots).expect("valid");
        let table = maglev_table(&nodes, slots);
        for key in (0..2000).map(|number| (seed ^ number).to_le_bytes()) {
            let slot = ((u128::from(xxh3_64(&key)) * u128::from(slots)) >> 64) as usize;
            prop_assert_eq!(maglev.get(&key).map(Node::id), table[slot].as_deref());
        }
    }

    /// Nodes with almost equal costs can be in either order, because the real implementation uses
    /// an integer logarithm with an error of up to 1 in 2,000.
    #[test]
    fn rendezvous_orders_nodes_like_the_reference_cost_formula(nodes in nodes(14), keys in any::<[[u8; 8]; 20]>()) {
        let without_zones: Vec<Node> = nodes
            .iter()
            .map(|node| Node::new(node.id()).with_label(node.label()).with_weight(node.weight()))
            .collect();
        let rendezvous = Rendezvous::new(without_zones).expect("valid");

        for key in keys {
            let hash = xxh3_64(&key);
            let order: Vec<&Node> = rendezvous.replicas(&key, usize::MAX).collect();
            for &[first, second] in order.array_windows() {
                let better = rendezvous_cost(first, hash);
                let worse = rendezvous_cost(second, hash);
                prop_assert!(better <= worse * 1.001, "{better} {worse}");
            }
        }
    }
}
