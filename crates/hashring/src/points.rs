use std::fmt;

/// The points of a ring, sorted by hash, with 8 bytes per point.
///
/// The top `bits` bits of a hash select one of `2^bits` buckets. The points do not store these bits
/// but use the space for the index of the owner:
///
/// ```text
/// hash   | 63 … 64-bits: bucket | 63-bits … 0: rest |
/// word   | 63 …           bits: rest | bits-1 … 0: owner |
/// ```
///
/// The words in a bucket are sorted. Points with equal hashes are therefore sorted by owner, and
/// the owner with the smaller id comes first. There are at least as many buckets as nodes, so that
/// every index fits.
///
/// A lookup reads the start of a bucket and compares the words in it. That is one or two words on
/// average, however large the ring is.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Points {
    /// The words, followed by [`PADDING`] copies of the first word. Empty if there are no points.
    ///
    /// The copies handle the wrap around the end of the ring, and let a lookup read a fixed number
    /// of words in the last bucket.
    words: Box<[u64]>,
    /// The start of each bucket in `words`, followed by the end of the last bucket.
    starts: Box<[u32]>,
    bits: u32,
}

/// The number of words that a lookup compares without branching on the size of the bucket. Larger
/// buckets need a binary search. With an average of 1 to 2 points per bucket, about 0.4% to 5% of
/// the buckets are that large.
const PADDING: usize = 4;

/// Enough for 40,000 nodes with 400 points each.
pub(crate) const MAX_POINTS: u64 = 1 << 24;

impl Points {
    /// Sorts `points`, which are pairs of a hash and the index of one of `node_count` owners.
    pub(crate) fn new(node_count: usize, points: &[(u64, u32)]) -> Self {
        // Aim for 1 to 2 points per bucket, but use enough bits to store any owner's index.
        // `max(2)` keeps `bits` above 0, because the shift by `64 - bits` would otherwise overflow.
        let bits_for_owners = node_count.max(2).next_power_of_two().ilog2();
        let bits = points.len().max(2).ilog2().max(bits_for_owners);
        if points.is_empty() {
            return Self { words: Box::default(), starts: Box::default(), bits };
        }

        // A counting sort by bucket: count the points, find the end of each bucket, and fill it
        // from there.
        let bucket = |hash: u64| (hash >> (64 - bits)) as usize;
        let mut starts = vec![0_u32; (1 << bits) + 1];
        for &(hash, _) in points {
            starts[bucket(hash)] += 1;
        }
        let mut end = 0;
        for start in &mut starts {
            end += *start;
            *start = end;
        }

        let mut words = vec![0; points.len() + PADDING];
        for &(hash, owner) in points {
            let start = &mut starts[bucket(hash)];
            *start -= 1;
            words[*start as usize] = hash << bits | u64::from(owner);
        }

        for &[start, end] in starts.array_windows() {
            words[start as usize..end as usize].sort_unstable();
        }

        let first = words[0];
        words[points.len()..].fill(first);
        Self { words: words.into(), starts: starts.into(), bits }
    }

    pub(crate) fn len(&self) -> usize {
        self.words.len().saturating_sub(PADDING)
    }

    /// Returns the index of the first point at or after `hash`. If there is none, returns
    /// [`len`](Self::len), where a copy of the first point makes the ring wrap around.
    #[inline]
    pub(crate) fn index_of(&self, hash: u64) -> usize {
        if self.words.is_empty() {
            return 0;
        }

        let bucket = (hash >> (64 - self.bits)) as usize;
        let start = self.starts[bucket] as usize;
        let end = self.starts[bucket + 1] as usize;
        let rest = hash << self.bits;
        if end - start > PADDING {
            return start + self.words[start..end].partition_point(|&word| word < rest);
        }

        let mut smaller = 0;
        for (index, &word) in self.words[start..start + PADDING].iter().enumerate() {
            // Multiplying avoids a branch that the CPU could not predict.
            smaller += usize::from(start + index < end) * usize::from(word < rest);
        }
        start + smaller
    }

    #[inline]
    pub(crate) fn owner(&self, index: usize) -> Option<u32> {
        self.words.get(index).map(|word| (word & ((1 << self.bits) - 1)) as u32)
    }

    /// Returns the owner of the point that is `steps` after the index `start`, or `None` after a
    /// full turn.
    #[inline]
    pub(crate) fn owner_after(&self, start: usize, steps: usize) -> Option<u32> {
        let index = start + steps;
        let len = self.len();
        self.owner(index.checked_sub(len).unwrap_or(index)).filter(|_| steps < len)
    }

    /// Returns the hash and the owner of every point, sorted by hash.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, u32)> {
        let owner_mask = (1 << self.bits) - 1;
        (0_u64..).zip(self.starts.array_windows()).flat_map(move |(bucket, &[start, end])| {
            let words = &self.words[start as usize..end as usize];
            words.iter().map(move |word| {
                (bucket << (64 - self.bits) | word >> self.bits, (word & owner_mask) as u32)
            })
        })
    }
}

impl fmt::Debug for Points {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Points").field("len", &self.len()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates hashes that are often equal or adjacent, including at both ends of the ring.
    fn hash() -> impl Strategy<Value = u64> {
        prop_oneof![
            0..8_u64,
            (0..8_u64).prop_map(|near| u64::MAX - near),
            (0..40_u64).prop_map(|near| (1 << 63) + near),
            any::<u64>(),
        ]
    }

    proptest! {
        #[test]
        fn lookups_agree_with_a_search_in_sorted_pairs(
            mut pairs in proptest::collection::vec((hash(), 0..12_u32), 0..400),
            queries in proptest::collection::vec(hash(), 1..40),
        ) {
            let points = Points::new(12, &pairs);
            pairs.sort_unstable();
            prop_assert_eq!(points.iter().collect::<Vec<_>>(), pairs.clone());

            for hash in queries.into_iter().chain(pairs.iter().map(|pair| pair.0)) {
                let index = pairs.partition_point(|pair| pair.0 < hash);
                let owner = pairs.get(index).or(pairs.first()).map(|pair| pair.1);
                prop_assert_eq!(points.owner(points.index_of(hash)), owner);
            }
        }
    }
}
