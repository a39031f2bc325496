pub(crate) mod decay;

use std::fmt::Debug;

/// The type of the weights by which an index ranks its strings: either `u64` for plain counts, or
/// [`DecayedWeight`](crate::DecayedWeight) for scores that fade over time.
///
/// The compiler infers the type from the weights that you add. This trait is sealed.
#[diagnostic::on_unimplemented(note = "a weight is a `u64` or a `DecayedWeight`")]
pub trait Weight: Arithmetic + Copy + Ord + Debug + Send + Sync + 'static {}

/// The operations on weights. The crate does not export this trait, which seals [`Weight`].
pub trait Arithmetic {
    /// Whether this is a decayed weight. An index stores the flag in its header, so that it cannot
    /// be opened with the wrong weight type.
    const IS_DECAYED: bool;

    /// Returns the number that an index stores. Numbers sort like their weights.
    fn encode(self) -> u64;

    fn decode(number: u64) -> Self;

    /// Returns the sum, or the greatest weight if it overflows.
    fn plus(self, other: Self) -> Self;

    /// Returns `percent` of the weight, or the greatest weight if it overflows.
    fn times_percent(self, percent: u32) -> Self;
}

impl Weight for u64 {}

impl Arithmetic for u64 {
    const IS_DECAYED: bool = false;

    #[inline]
    fn encode(self) -> u64 {
        self
    }

    #[inline]
    fn decode(number: u64) -> Self {
        number
    }

    #[inline]
    fn plus(self, other: Self) -> Self {
        self.saturating_add(other)
    }

    fn times_percent(self, percent: u32) -> Self {
        Self::try_from(u128::from(self) * u128::from(percent) / 100).unwrap_or(Self::MAX)
    }
}
