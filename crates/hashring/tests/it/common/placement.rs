//! Lets one test check all algorithms.

use std::collections::HashMap;

use voussoir_core::Random;
use voussoir_hashring::{Candidates, Jump, Maglev, Node, Rendezvous, Ring};

/// The methods that all algorithms have.
pub(crate) trait Placement {
    fn nodes(&self) -> &[Node];
    fn get(&self, key: &[u8]) -> Option<&Node>;
    fn get_hashed(&self, hash: u64) -> Option<&Node>;
    fn candidates(&self, key: &[u8]) -> Candidates<'_>;
    fn candidates_hashed(&self, hash: u64) -> Candidates<'_>;

    /// Returns the share of all keys that each node owns, in the order of the nodes.
    fn shares(&self) -> Vec<f64>;
}

macro_rules! placement {
    ($placement:ty, $shares:ident) => {
        impl Placement for $placement {
            fn nodes(&self) -> &[Node] {
                self.nodes()
            }
            fn get(&self, key: &[u8]) -> Option<&Node> {
                self.get(key)
            }
            fn get_hashed(&self, hash: u64) -> Option<&Node> {
                self.get_hashed(hash)
            }
            fn candidates(&self, key: &[u8]) -> Candidates<'_> {
                self.candidates(key)
            }
            fn candidates_hashed(&self, hash: u64) -> Candidates<'_> {
                self.candidates_hashed(hash)
            }
            fn shares(&self) -> Vec<f64> {
                $shares(self)
            }
        }
    };
}

placement!(Ring, shares_of_ranges);
placement!(Maglev, shares_of_slots);
placement!(Jump, shares_of_sample);
placement!(Rendezvous, shares_of_sample);

fn shares_of_ranges(ring: &Ring) -> Vec<f64> {
    shares(ring.nodes(), ring.ranges().map(|(range, node)| (node, range.count())), 1 << 64)
}

fn shares_of_slots(maglev: &Maglev) -> Vec<f64> {
    shares(maglev.nodes(), maglev.table().map(|node| (node, 1)), maglev.table().len() as u128)
}

/// Uses at least 1,000 random hashes per node, which gives a standard error of about 3%.
fn shares_of_sample(placement: &dyn Placement) -> Vec<f64> {
    let samples = (placement.nodes().len() as u128 * 1000).max(1 << 16);
    let mut random = Random::seeded(0);
    let owners = (0..samples).filter_map(|_| placement.get_hashed(random.next_u64()));
    shares(placement.nodes(), owners.map(|node| (node, 1)), samples)
}

fn shares<'a>(
    nodes: &'a [Node],
    owned: impl Iterator<Item = (&'a Node, u128)>,
    total: u128,
) -> Vec<f64> {
    let mut counts: HashMap<_, u128> = nodes.iter().map(|node| (node.id(), 0)).collect();
    for (node, count) in owned {
        *counts.entry(node.id()).or_default() += count;
    }
    nodes.iter().map(|node| counts[node.id()] as f64 / total as f64).collect()
}
