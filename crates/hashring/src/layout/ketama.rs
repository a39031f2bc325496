//! The points of libmemcached's weighted ketama, tested against version 1.1.4.

use md5::{Digest, Md5};

use crate::node::Node;
use crate::node_table::NodeTable;

/// A digest of 16 bytes gives four points of 32 bits.
const POINTS_PER_DIGEST: u32 = 4;

/// libmemcached omits this port from the string that it hashes.
const DEFAULT_PORT: &str = ":11211";

/// Returns the four little-endian words of the MD5 digest, each as the upper half of a hash.
pub(super) fn hashes(bytes: &[u8]) -> [u64; 4] {
    let digest = u128::from_le_bytes(Md5::digest(bytes).into());
    [0, 32, 64, 96].map(|shift| ((digest >> shift) as u64) << 32)
}

pub(super) fn points(nodes: &NodeTable, node: &Node, vnodes: u32) -> impl Iterator<Item = u64> {
    let server = node.label().trim_suffix(DEFAULT_PORT);
    let digests = 0..digest_count(nodes, node, vnodes);
    digests.flat_map(move |digest| hashes(format!("{server}-{digest}").as_bytes()))
}

/// Returns how many MD5 digests to compute for `node`. The ring has 40 digests (160 points) per
/// node in total, and each node gets a share in proportion to its weight, rounded down.
///
/// The calculation uses `f32` and the same order of operations as libmemcached. The result is
/// therefore sometimes one digest too low, and a light node can get none at all.
#[expect(clippy::cast_sign_loss, reason = "no factor is negative")]
fn digest_count(nodes: &NodeTable, node: &Node, vnodes: u32) -> u32 {
    let share = node.weight() as f32 / nodes.total_weight() as f32;
    (share * vnodes as f32 / POINTS_PER_DIGEST as f32 * nodes.weighted_count() as f32 + 1e-10)
        as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This layout strips port 11211 before hashing a label, but uhashring and other clients keep
    /// it. Users can match those clients by writing the port twice.
    #[test]
    fn writing_the_default_port_twice_includes_it() {
        let first_point = |label: &str| {
            let node = Node::new("a").with_label(label);
            let nodes = NodeTable::sorted(vec![node.clone()]).expect("valid");
            points(&nodes, &node, 160).next().expect("a point")
        };
        let hash = |text: &[u8]| hashes(text)[0];
        assert_eq!(first_point("10.0.0.1:11211"), hash(b"10.0.0.1-0"));
        assert_eq!(first_point("10.0.0.1:11211:11211"), hash(b"10.0.0.1:11211-0"));
    }
}
