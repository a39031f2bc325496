use std::fmt;

/// A range of hashes: all hashes after `after`, up to and including `through`.
///
/// Hashes form a circle, so a range can continue at 0 after the highest hash. If `after` and `through`
/// are equal, the range contains all hashes. Ranges are never empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct HashRange {
    after: u64,
    through: u64,
}

impl HashRange {
    /// Creates the range of hashes after `after` through `through`.
    pub(crate) const fn new(after: u64, through: u64) -> Self {
        Self { after, through }
    }

    /// Returns the last hash before the range.
    pub const fn after(self) -> u64 {
        self.after
    }

    /// Returns the last hash in the range.
    pub const fn through(self) -> u64 {
        self.through
    }

    /// Returns whether the range contains `hash`.
    pub const fn contains(self, hash: u64) -> bool {
        hash.wrapping_sub(self.after).wrapping_sub(1) <= self.last_offset()
    }

    /// Returns the number of hashes in the range, from 1 to 2^64.
    pub const fn count(self) -> u128 {
        self.last_offset() as u128 + 1
    }

    /// Returns the distance from the first to the last hash.
    const fn last_offset(self) -> u64 {
        self.through.wrapping_sub(self.after).wrapping_sub(1)
    }
}

impl fmt::Display for HashRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({:016x}, {:016x}]", self.after, self.through)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_include_their_end_but_not_their_start() {
        let plain = HashRange::new(10, 20);
        assert!(!plain.contains(10) && plain.contains(11) && plain.contains(20));
        assert!(!plain.contains(21) && !plain.contains(0));
        assert_eq!(plain.count(), 10);

        let wrapping = HashRange::new(u64::MAX - 1, 1);
        assert!([u64::MAX, 0, 1].iter().all(|&hash| wrapping.contains(hash)));
        assert!(!wrapping.contains(u64::MAX - 1) && !wrapping.contains(2));
        assert_eq!(wrapping.count(), 3);

        let everything = HashRange::new(7, 7);
        assert!([0, 6, 7, 8, u64::MAX].iter().all(|&hash| everything.contains(hash)));
        assert_eq!(everything.count(), 1 << 64);

        let from_zero = HashRange::new(u64::MAX, 5);
        assert_eq!(from_zero.count(), 6);
    }
}
