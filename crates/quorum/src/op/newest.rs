use std::cmp::Ordering;

use crate::{ReplicaSet, Version};

/// The merge of the replies to a read, and the replicas that have it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Newest<S> {
    pub(super) version: Option<S>,
    pub(super) holders: ReplicaSet,
}

impl<S: Version> Newest<S> {
    pub(super) const fn new() -> Self {
        Self { version: None, holders: ReplicaSet::EMPTY }
    }

    /// Adds the reply of a replica.
    pub(super) fn merge(&mut self, replica: u8, version: Option<&S>) {
        let Some(version) = version else { return };
        let only = ReplicaSet::one(replica);

        let Some(newest) = &mut self.version else {
            self.version = Some(version.clone());
            self.holders = only;
            return;
        };

        match version.partial_cmp(newest) {
            Some(Ordering::Equal) => self.holders = self.holders | only,
            Some(Ordering::Less) => {}
            Some(Ordering::Greater) => {
                newest.clone_from(version);
                self.holders = only;
            }
            // No replica has the merged version.
            None => {
                newest.join(version);
                self.holders = ReplicaSet::EMPTY;
            }
        }
    }

    /// Returns whether a reply would leave the version unchanged.
    pub(super) fn covers(&self, version: Option<&S>) -> bool {
        version <= self.version.as_ref()
    }

    /// Returns whether a reply has seen everything that the version has.
    pub(super) fn is_covered_by(&self, version: Option<&S>) -> bool {
        version >= self.version.as_ref()
    }

    /// Returns those of the replicas that lack the version.
    pub(super) fn behind(&self, replicas: ReplicaSet) -> ReplicaSet {
        if self.version.is_none() { ReplicaSet::EMPTY } else { replicas - self.holders }
    }
}
