use std::sync::Arc;

use crate::index::Index;
use crate::overlay::Overlay;
use crate::overlay::shadow::Shadow;

/// Everything that one reader sees.
pub(super) struct State<B> {
    pub(super) base: Arc<Base<B>>,
    pub(super) overlay: Overlay,
    /// The number of strings.
    pub(super) len: usize,
    /// The number of changes so far.
    pub(super) epoch: u64,
    /// The overlay contains every change after this epoch. Earlier ones may only be in the index.
    pub(super) since: u64,
}

/// The part of the state that stays the same until the index is replaced.
pub(super) struct Base<B> {
    pub(super) index: Index<B>,
    pub(super) shadow: Shadow,
}

impl<B: AsRef<[u8]>> State<B> {
    pub(super) fn new(index: Index<B>) -> Self {
        let (fold, len) = (index.fold(), index.len());
        let base = Arc::new(Base::new(index));
        Self { base, overlay: Overlay::new(fold), len, epoch: 0, since: 0 }
    }
}

impl<B: AsRef<[u8]>> Base<B> {
    pub(super) fn new(index: Index<B>) -> Self {
        let shadow = Shadow::new(index.len() as u32);
        Self { index, shadow }
    }
}
