use std::time::Duration;

/// What a node has stored for a tombstone's key, as reported to a
/// [`TombstoneSweep`](crate::TombstoneSweep).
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
        /// How long the node has had the tombstone.
        age: Duration,
    },
    /// The node has a different version of the key, either because it missed the deletion or
    /// because the key was written again.
    Different,
}

impl TombstoneStatus {
    /// Determines this node's status by comparing `tombstone` with what the node has `stored` for
    /// the key.
    ///
    /// `stored` is `None` if the node does not have the key. Otherwise, it holds the node's
    /// version, and the time since that version last changed on this node. A deletion can arrive
    /// late, so store that time with each key, and do not update it for a merge that changes
    /// nothing.
    pub fn new<S: PartialEq>(tombstone: &S, stored: Option<(&S, Duration)>) -> Self {
        match stored {
            None => Self::Absent,
            Some((version, age)) if version == tombstone => Self::Stored { age },
            Some(_) => Self::Different,
        }
    }

    /// Returns whether this status permits removing the tombstone.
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
