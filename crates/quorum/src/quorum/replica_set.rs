use std::fmt;
use std::ops::{BitAnd, BitOr, Sub};

use crate::ConfigError;

/// A set of up to 64 replica numbers, stored in a single `u64`.
///
/// A [`ReplicaPlan`](crate::ReplicaPlan) maps these numbers to your nodes.
///
/// ```
/// # mod voussoir { pub use voussoir_quorum as quorum; }
/// use voussoir::quorum::ReplicaSet;
///
/// let acked = ReplicaSet::from([0, 2]);
/// assert_eq!(ReplicaSet::first(3) - acked, ReplicaSet::from([1]));
/// assert_eq!(acked.to_string(), "{0, 2}");
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaSet(u64);

impl ReplicaSet {
    /// The empty set.
    pub const EMPTY: Self = Self(0);
    /// The maximum number of replicas in a set.
    pub const MAX_LEN: u8 = 64;

    /// Returns the set of replicas `0..n`. An `n` above 64 is treated as 64.
    #[inline]
    pub const fn first(n: u8) -> Self {
        match n {
            0 => Self(0),
            1..64 => Self((1 << n) - 1),
            _ => Self(u64::MAX),
        }
    }

    /// Returns the set that contains only `replica`, or the empty set if `replica` is above 63.
    #[inline]
    pub const fn one(replica: u8) -> Self {
        if replica < Self::MAX_LEN { Self(1 << replica) } else { Self(0) }
    }

    /// Creates a set from a bit mask, in which bit `i` represents replica `i`.
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// Returns the set as a [bit mask](Self::from_bits).
    pub const fn to_bits(self) -> u64 {
        self.0
    }

    /// Returns whether the set contains `replica`.
    #[inline]
    pub const fn contains(self, replica: u8) -> bool {
        self.0 & Self::one(replica).0 != 0
    }

    /// Adds `replica`, and returns whether it was newly added. Numbers above 63 are ignored.
    #[inline]
    pub const fn insert(&mut self, replica: u8) -> bool {
        let before = self.0;
        self.0 |= Self::one(replica).0;
        self.0 != before
    }

    /// Removes `replica` and returns whether the set contained it.
    #[inline]
    pub const fn remove(&mut self, replica: u8) -> bool {
        let before = self.0;
        self.0 &= !Self::one(replica).0;
        self.0 != before
    }

    /// Returns the number of replicas in the set.
    #[inline]
    pub const fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// Returns whether the set is empty.
    #[inline]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns whether `other` contains every replica of this set.
    pub const fn is_subset(self, other: Self) -> bool {
        self.0 & !other.0 == 0
    }

    /// Returns the lowest-numbered (most preferred) replica, or `None` if the set is empty.
    #[inline]
    pub const fn lowest(self) -> Option<u8> {
        if self.0 == 0 { None } else { Some(self.0.trailing_zeros() as u8) }
    }

    /// Groups the replicas by name, where `names` lists the name of replica 0, 1, and so on.
    pub(crate) fn group_by_name<N: AsRef<str>>(
        names: impl IntoIterator<Item = N>,
    ) -> Result<Vec<(N, Self)>, ConfigError> {
        let mut groups: Vec<(N, Self)> = Vec::new();
        for (index, name) in names.into_iter().enumerate() {
            if index >= usize::from(Self::MAX_LEN) {
                return Err(ConfigError::new("replicas", "more than 64", "at most 64"));
            }

            let replica = Self::one(index as u8);
            match groups.iter_mut().find(|(known, _)| known.as_ref() == name.as_ref()) {
                Some((_, group)) => *group = *group | replica,
                None => groups.push((name, replica)),
            }
        }
        Ok(groups)
    }

    /// Iterates over the replicas in ascending order.
    pub fn iter(self) -> impl Iterator<Item = u8> + Clone {
        self.into_iter()
    }
}

/// An iterator over the replicas of a [`ReplicaSet`], in ascending order.
#[derive(Clone, Debug)]
pub struct ReplicaSetIter(ReplicaSet);

impl Iterator for ReplicaSetIter {
    type Item = u8;

    #[inline]
    fn next(&mut self) -> Option<u8> {
        let replica = self.0.lowest()?;
        self.0.remove(replica);
        Some(replica)
    }
}

impl IntoIterator for ReplicaSet {
    type Item = u8;
    type IntoIter = ReplicaSetIter;

    fn into_iter(self) -> ReplicaSetIter {
        ReplicaSetIter(self)
    }
}

impl Extend<u8> for ReplicaSet {
    fn extend<I: IntoIterator<Item = u8>>(&mut self, replicas: I) {
        *self = *self | replicas.into_iter().collect();
    }
}

impl FromIterator<u8> for ReplicaSet {
    fn from_iter<I: IntoIterator<Item = u8>>(replicas: I) -> Self {
        replicas.into_iter().fold(Self::EMPTY, |set, replica| set | Self::one(replica))
    }
}

impl<const N: usize> From<[u8; N]> for ReplicaSet {
    fn from(replicas: [u8; N]) -> Self {
        replicas.into_iter().collect()
    }
}

/// Union.
impl BitOr for ReplicaSet {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// Intersection.
impl BitAnd for ReplicaSet {
    type Output = Self;

    #[inline]
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

/// Difference.
impl Sub for ReplicaSet {
    type Output = Self;

    #[inline]
    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

/// Formats the set as `{0, 2}`.
impl fmt::Display for ReplicaSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

impl fmt::Debug for ReplicaSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
