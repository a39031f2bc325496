//! The hash of keys and labels, and the pseudorandom numbers that place a node. These results must
//! never change, because users' stored keys would then belong to different nodes.

pub(crate) use xxhash_rust::xxh3::xxh3_64 as hash;

/// Returns the random numbers that place a node with this label: the outputs of `SplitMix64`,
/// seeded with the label's hash.
///
/// Hashing the label with a counter appended could make nodes collide, because "node1" followed by
/// "1" is the same string as "node" followed by "11" (buraksezer/consistent#17).
pub(crate) fn sequence(label: &str) -> impl Iterator<Item = u64> + use<> {
    let seed = hash(label.as_bytes());
    (1_u64..).map(move |number| mix(seed.wrapping_add(number.wrapping_mul(0x9E37_79B9_7F4A_7C15))))
}

/// Mixes the bits of `x`. A bijection: the finalizer of `SplitMix64` (Steele, Lea, and Flood,
/// 2014).
#[inline]
pub(crate) const fn mix(x: u64) -> u64 {
    let x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}
