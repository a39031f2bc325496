use std::time::Duration;

/// The response of a node to a [`TombstoneSweep`](crate::TombstoneSweep): what it has for the key
/// of a tombstone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(::serde::Serialize, ::serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum TombstoneStatus {
    /// The node does not have the key.
    Absent,
    /// The node has exactly this tombstone.
    #[non_exhaustive]
    Stored {
        /// For how long the node has had it.
        age: Duration,
    },
    /// The node has another version: it has missed the deletion, or the key was written again.
    Different,
}

impl TombstoneStatus {
    /// Compares a tombstone with the version that this node has `stored` for the key.
    ///
    /// The duration is the time since that version last changed **on this node**, which can be long
    /// after the deletion. Store the time of the change with the key, and keep it if a merge
    /// changes nothing.
    pub fn new<S: PartialEq>(tombstone: &S, stored: Option<(&S, Duration)>) -> Self {
        match stored {
            None => Self::Absent,
            Some((version, age)) if version == tombstone => Self::Stored { age },
            Some(_) => Self::Different,
        }
    }

    /// Returns whether the node has had no other version for longer than `grace`.
    pub(super) fn is_settled(self, grace: Duration) -> bool {
        match self {
            Self::Absent => true,
            Self::Stored { age } => age > grace,
            Self::Different => false,
        }
    }

    pub(super) const fn is_stored(self) -> bool {
        matches!(self, Self::Stored { .. })
    }
}
