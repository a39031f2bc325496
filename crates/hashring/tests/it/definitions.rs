//! Maglev and rendezvous hashing against simple implementations of their definitions.

use proptest::prelude::*;
use voussoir_core::Random;
use voussoir_hashring::{HashFunction, Maglev, Node, Rendezvous};

use crate::common::{nodes, probes, size};

/// The table of the paper, with an explicit list of all slots for each node. In each round, nodes earn
/// their weight, and a turn costs the highest weight.
fn maglev_table(nodes: &[Node], hash: HashFunction, slots: u32) -> Vec<Option<String>> {
    let mut nodes: Vec<&Node> = nodes.iter().filter(|node| node.weight() > 0).collect();
    nodes.sort_by_key(|node| node.id());
    let permutations: Vec<Vec<usize>> = nodes
        .iter()
        .map(|node| {
            let mut random = Random::seeded(hash.hash(node.label().as_bytes()));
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

/// The cost `-ln(score) / weight`. The node with the lowest cost owns the key.
fn rendezvous_cost(node: &Node, hash: u64) -> f64 {
    let seed = HashFunction::XXH3.hash(node.label().as_bytes());
    // The generator adds the constant before it mixes, and the score is `seed ^ hash` mixed.
    let score = Random::seeded((seed ^ hash).wrapping_sub(0x9E37_79B9_7F4A_7C15)).next_u64();
    let score = (score | 1) as f64 / 2.0_f64.powi(64);
    -score.ln() / f64::from(node.weight())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(size(200, 2000)))]

    #[test]
    fn maglev_fills_the_table_as_in_the_paper(
        nodes in nodes(12),
        slots in prop_oneof![Just(13_u32), Just(101), Just(251)],
        seed in any::<u64>(),
    ) {
        let hash = HashFunction::Xxh3 { seed };
        let maglev = Maglev::builder().nodes(nodes.clone()).hash(hash).slots(slots).build();
        let maglev = maglev.expect("valid");
        let table = maglev_table(&nodes, hash, slots);
        let width = u64::MAX / u64::from(slots);
        for hash in probes((0..u64::from(slots)).map(|slot| slot * width + width / 2), seed) {
            let slot = ((u128::from(hash) * u128::from(slots)) >> 64) as usize;
            prop_assert_eq!(maglev.get_hashed(hash).map(Node::id), table[slot].as_deref());
            if maglev.nodes().iter().all(|node| node.zone().is_none()) {
                let mut expected: Vec<&str> = Vec::new();
                for id in table[slot..].iter().chain(&table[..slot]).flatten() {
                    if !expected.contains(&id.as_str()) {
                        expected.push(id);
                    }
                }
                let candidates: Vec<_> = maglev.candidates_hashed(hash).map(Node::id).collect();
                prop_assert_eq!(candidates, expected);
            }
        }
    }

    /// Except for almost equal costs, because the integer logarithm has an error of up to 1 in 2,000.
    #[test]
    fn rendezvous_prefers_the_lowest_cost(nodes in nodes(14), hashes in any::<[u64; 20]>()) {
        let without_zones: Vec<Node> = nodes
            .iter()
            .map(|node| Node::new(node.id()).with_label(node.label()).with_weight(node.weight()))
            .collect();
        let rendezvous = Rendezvous::builder().nodes(without_zones).build().expect("valid");
        for hash in hashes {
            let order: Vec<&Node> = rendezvous.candidates_hashed(hash).collect();
            for pair in order.windows(2) {
                let (better, worse) = (rendezvous_cost(pair[0], hash), rendezvous_cost(pair[1], hash));
                prop_assert!(better <= worse * 1.001, "{better} {worse}");
            }
        }
    }
}
