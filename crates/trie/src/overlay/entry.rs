#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) weight: u64,
    pub(crate) payload: u64,
    /// The string's rank in the underlying index, or [`Entry::NO_BASE`] if it is not in the index.
    base: u32,
    pub(crate) is_live: bool,
}

impl Entry {
    const NO_BASE: u32 = u32::MAX;

    pub(crate) fn new(weight: u64, payload: u64, base: Option<u32>) -> Self {
        Self { weight, payload, base: base.unwrap_or(Self::NO_BASE), is_live: true }
    }

    pub(crate) fn deleted(base: Option<u32>) -> Self {
        Self { is_live: false, ..Self::new(0, 0, base) }
    }

    pub(crate) fn live_weight(&self) -> Option<u64> {
        self.is_live.then_some(self.weight)
    }

    pub(crate) fn base(&self) -> Option<u32> {
        (self.base != Self::NO_BASE).then_some(self.base)
    }
}
