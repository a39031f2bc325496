#![no_main]

//! Decoding never panics, and encoding a decoded value gives the same bytes again.

use voussoir::quorum::{DvvSet, VectorClock};

fn check(bytes: &[u8]) {
    if let Ok(clock) = VectorClock::<u64>::from_bytes(bytes) {
        assert_eq!(clock.to_bytes(), bytes);
    }
    if let Ok(set) = DvvSet::<Vec<u8>>::from_bytes(bytes) {
        assert_eq!(set.to_bytes(), bytes);
        let mut synced = set.clone();
        synced.sync(&set);
        assert_eq!(synced, set);
    }
}

/// Wraps `content` in the format of `voussoir-quorum`, by adding the type byte in front and a valid
/// checksum at the end. Otherwise, the fuzzer would have to guess a checksum before it could reach
/// the code that decodes the content.
fn seal(kind: u8, content: &[u8]) -> Vec<u8> {
    const MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;

    let mut bytes = vec![kind];
    bytes.extend(content);

    let mut padded = bytes.clone();
    padded.resize(bytes.len() / 8 * 8 + 8, 0);

    let mut sum = bytes.len() as u64;
    for (word, odd) in padded.as_chunks().0.iter().zip((1_u64..).step_by(2)) {
        let word = u64::from_le_bytes(*word);
        let product = u128::from(word ^ MULTIPLIER) * u128::from(MULTIPLIER.wrapping_mul(odd));
        sum = sum.wrapping_add(product as u64 ^ (product >> 64) as u64);
    }

    let sum = (sum ^ (sum >> 32)).wrapping_mul(MULTIPLIER);
    bytes.extend(((sum >> 32) as u32).to_le_bytes());
    bytes
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    check(bytes);
    check(&seal(0x11, bytes));
    check(&seal(0x21, bytes));
});
