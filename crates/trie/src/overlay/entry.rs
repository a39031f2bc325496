/// The state of a string in an overlay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) weight: u64,
    pub(crate) payload: u64,
    /// The rank in the index below, or [`Entry::NO_BASE`].
    base: u32,
    is_live: bool,
}

impl Entry {
    const NO_BASE: u32 = u32::MAX;

    pub(crate) fn new(weight: u64, payload: u64, base: Option<u32>) -> Self {
        Self { weight, payload, base: base.unwrap_or(Self::NO_BASE), is_live: true }
    }

    pub(crate) fn deleted(base: Option<u32>) -> Self {
        Self { is_live: false, ..Self::new(0, 0, base) }
    }

    /// Returns whether the string is not deleted.
    pub(crate) fn is_live(&self) -> bool {
        self.is_live
    }

    pub(crate) fn live_weight(&self) -> Option<u64> {
        self.is_live.then_some(self.weight)
    }

    /// Returns the rank in the index below if the string is there.
    pub(crate) fn base(&self) -> Option<u32> {
        (self.base != Self::NO_BASE).then_some(self.base)
    }
}
