use std::sync::Arc;

use super::change::{Change, Value};
use crate::index::Index;
use crate::overlay::entry::Entry;
use crate::overlay::node::Node;
use crate::overlay::shadow::Shadow;
use crate::weight::Weight;

pub(super) struct State<B, W> {
    pub(super) base: Arc<Base<B, W>>,
    pub(super) overlay: Node,
    pub(super) len: usize,
    /// The number of changes since the index was put in place.
    pub(super) epoch: u64,
}

/// The part that all states share until the index is replaced.
pub(super) struct Base<B, W> {
    pub(super) index: Index<B, W>,
    pub(super) shadow: Shadow,
}

impl<B: AsRef<[u8]>, W: Weight> State<B, W> {
    pub(super) fn new(index: Index<B, W>) -> Self {
        let len = index.len();
        let shadow = Shadow::new(len as u32);
        Self { base: Arc::new(Base { index, shadow }), overlay: Node::default(), len, epoch: 0 }
    }

    pub(super) fn has_terms(&self) -> bool {
        self.base.index.terms().is_some()
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Value<W>> {
        let (_, entry) = self.overlay.find(key);
        self.value(entry, self.rank(key, entry))
    }

    /// Changes the string with this stored form, and returns its old and its new value.
    ///
    /// Call this only on the newest state. All states of an index share one `Shadow` (the bitmap of
    /// changed strings), whose epochs must never decrease.
    pub(super) fn apply(&mut self, key: &[u8], change: Change<W>) -> [Option<Value<W>>; 2] {
        let (path, entry) = self.overlay.find(key);
        let rank = self.rank(key, entry);
        let old = self.value(entry, rank);
        let new = change.apply(old);
        if new == old {
            return [old, new];
        }

        self.epoch += 1;
        if let (None, Some(rank)) = (entry, rank) {
            self.base.shadow.hide(rank, self.epoch);
        }

        let changed = match new {
            Some((weight, payload)) => Entry::new(weight.encode(), payload, rank),
            None => Entry::deleted(rank),
        };
        self.overlay.put(&path, key, changed, entry);
        // Saturate as a precaution, because `old` may come from a damaged index.
        self.len = (self.len + usize::from(new.is_some())).saturating_sub(old.is_some().into());
        [old, new]
    }

    /// Returns the rank of a string in the index. An `entry` in the overlay saves the search.
    fn rank(&self, key: &[u8], entry: Option<Entry>) -> Option<u32> {
        entry.map_or_else(|| self.base.index.tree().rank_of(key), |entry| entry.base())
    }

    fn value(&self, entry: Option<Entry>, rank: Option<u32>) -> Option<Value<W>> {
        match entry {
            Some(entry) => entry.live_weight().map(|weight| (W::decode(weight), entry.payload)),
            None => {
                rank.map(|rank| self.base.index.hit(rank)).map(|hit| (hit.weight(), hit.payload()))
            }
        }
    }
}

impl<B, W> Clone for State<B, W> {
    fn clone(&self) -> Self {
        Self { base: Arc::clone(&self.base), overlay: self.overlay.clone(), ..*self }
    }
}
