use std::array;

const ROUNDS: usize = 8;

/// A permutation of the numbers below a capacity.
///
/// ```text
///   half bits              half bits
/// ┌──────────┐           ┌──────────┐
/// │   left   │           │  right   │      each round: (left, right) becomes
/// └────┬─────┘           └────┬─────┘      (right, left ⊕ F(right, key of the round))
///      └───── ⊕ ◄── F ◄───────┤
/// ```
///
/// A Feistel network permutes all numbers of `2 × half` bits. Luby and Rackoff (1988) need 4 ideal
/// rounds for a strong pseudorandom permutation; this one has 8 simple rounds. A result that is not
/// below the capacity is permuted again until it is (Black and Rogaway, 2002). For 7 characters,
/// this takes 1.25 passes on average.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Feistel {
    keys: [u64; ROUNDS],
    capacity: u64,
    /// Half of the bits that are needed for all numbers below the capacity, rounded up.
    half: u32,
}

impl Feistel {
    pub(super) fn new(capacity: u64, key: u128) -> Self {
        let bits = (capacity - 1).bit_width();
        Self { keys: round_keys(key), capacity, half: bits.div_ceil(2) }
    }

    pub(super) const fn capacity(&self) -> u64 {
        self.capacity
    }

    pub(super) fn mix(&self, number: u64) -> u64 {
        self.walk(number, |number| {
            let halves = self.halves(number);
            let (left, right) = self
                .keys
                .iter()
                .fold(halves, |(left, right), &key| (right, left ^ self.round(right, key)));
            left << self.half | right
        })
    }

    pub(super) fn unmix(&self, number: u64) -> u64 {
        self.walk(number, |number| {
            let halves = self.halves(number);
            let keys = self.keys.iter().rev();
            let (left, right) =
                keys.fold(halves, |(left, right), &key| (right ^ self.round(left, key), left));
            left << self.half | right
        })
    }

    /// Permutes a number until the result is below the capacity. The loop ends, because repeating a
    /// permutation eventually leads back to `number`, which is below the capacity.
    fn walk(&self, number: u64, permute: impl Fn(u64) -> u64) -> u64 {
        let mut next = permute(number);
        while next >= self.capacity {
            next = permute(next);
        }
        next
    }

    fn halves(&self, number: u64) -> (u64, u64) {
        (number >> self.half, number & ((1 << self.half) - 1))
    }

    /// The round function. It mixes `half` with the key, using the two odd multipliers of
    /// `SplitMix64`, and returns the product's highest bits, because they depend on all input bits.
    fn round(&self, half: u64, key: u64) -> u64 {
        let mixed = (half ^ key).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ mixed >> 32).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed >> (u64::BITS - self.half)
    }
}

/// Derives the keys of the rounds with `SplitMix64` (Steele, Lea, and Flood, 2014). Each depends on
/// both halves of the key.
fn round_keys(key: u128) -> [u64; ROUNDS] {
    const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;
    let mut low = key as u64;
    let high = finalize((key >> 64) as u64 ^ GOLDEN_RATIO);
    array::from_fn(|_| {
        low = low.wrapping_add(GOLDEN_RATIO);
        finalize(finalize(low) ^ high)
    })
}

/// The finalizer of `SplitMix64`, Stafford's variant 13.
const fn finalize(mut x: u64) -> u64 {
    x = (x ^ x >> 30).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ x >> 27).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ x >> 31
}
