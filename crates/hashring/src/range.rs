use std::fmt;

/// A range of hashes: all hashes after `after`, up to and including `through`.
///
/// Hashes form a circle, so a range can continue at 0 after the highest hash. If `after` and `through`
/// are equal, the range contains all hashes. Ranges are never empty.
///
/// With the feature `serde`, human-readable formats contain the hashes as hexadecimal strings, because
/// JavaScript rounds numbers above 2^53.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct HashRange {
    #[cfg_attr(feature = "serde", serde(with = "hex"))]
    after: u64,
    #[cfg_attr(feature = "serde", serde(with = "hex"))]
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

#[cfg(feature = "serde")]
mod hex {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    pub(super) fn serialize<S: Serializer>(hash: &u64, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(&format_args!("{hash:016x}"))
        } else {
            serializer.serialize_u64(*hash)
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u64, D::Error> {
        if !from.is_human_readable() {
            return u64::deserialize(from);
        }

        let text = String::deserialize(from)?;
        u64::from_str_radix(&text, 16).map_err(|_| {
            D::Error::custom(format_args!("invalid hash {text:?}: expected 16 hexadecimal digits"))
        })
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
