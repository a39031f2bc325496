//! How evenly a ring distributes keys.

use std::collections::HashMap;

use voussoir::hashring::Ring;

/// Returns the share of the busiest node, divided by the average share. All nodes must have the
/// same weight.
pub fn peak(ring: &Ring) -> f64 {
    let mut counts = HashMap::new();
    for (range, node) in ring.ranges() {
        *counts.entry(node.id()).or_insert(0) += range.count();
    }
    counts.into_values().max().unwrap_or(0) as f64 / 2_f64.powi(64) * ring.nodes().len() as f64
}
