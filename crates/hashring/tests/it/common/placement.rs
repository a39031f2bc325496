//! A common trait for all algorithms, so that one test can check each of them.

use std::collections::HashMap;

use voussoir_hashring::{Jump, Maglev, Node, Rendezvous, Ring};

/// The lookup methods that the tests need from each algorithm.
pub(crate) trait Placement {
    fn get(&self, key: &[u8]) -> Option<&Node>;

    /// Returns the candidate nodes for `key` in order of preference, or only the owner if the
    /// algorithm has no replicas.
    fn order(&self, key: &[u8]) -> Vec<&Node> {
        self.get(key).into_iter().collect()
    }

    /// Returns the share of all keys that each node owns. The default implementation estimates it
    /// from 100,000 keys.
    fn shares(&self) -> HashMap<&Node, f64> {
        sum((0..100_000_u32).filter_map(|key| Some((self.get(&key.to_le_bytes())?, 1e-5))))
    }
}

impl Placement for Ring {
    fn get(&self, key: &[u8]) -> Option<&Node> {
        self.get(key)
    }

    fn order(&self, key: &[u8]) -> Vec<&Node> {
        self.candidates(key).collect()
    }

    fn shares(&self) -> HashMap<&Node, f64> {
        sum(self.ranges().map(|(range, node)| (node, range.count() as f64 / 2_f64.powi(64))))
    }
}

impl Placement for Rendezvous {
    fn get(&self, key: &[u8]) -> Option<&Node> {
        self.get(key)
    }

    fn order(&self, key: &[u8]) -> Vec<&Node> {
        self.replicas(key, usize::MAX).collect()
    }
}

impl Placement for Maglev {
    fn get(&self, key: &[u8]) -> Option<&Node> {
        self.get(key)
    }
}

impl Placement for Jump {
    fn get(&self, key: &[u8]) -> Option<&Node> {
        self.get(key)
    }
}

fn sum<'a>(parts: impl Iterator<Item = (&'a Node, f64)>) -> HashMap<&'a Node, f64> {
    let mut shares = HashMap::new();
    for (node, part) in parts {
        *shares.entry(node).or_default() += part;
    }
    shares
}
