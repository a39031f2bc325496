use super::counts::Counts;

/// The outcomes of the last calls in one word: 1 for a failure, the latest call in the lowest bit.
/// Another 1 marks the end:
///
/// ```text
/// 63  62 61                    0
/// ┌─────┬───────────────────────┐
/// │ tag │ 0 0 … 0 1 0 0 1 0     │   four calls, the third one failed
/// └─────┴─────────▲─────────────┘
///                 end
/// ```
///
/// If slow calls count, the lower 31 bits are such a register, and the next 30 bits have a 1 for
/// each slow call.
///
/// The tag is the generation of the state, modulo 4. Without it, a late outcome could enter an
/// empty window that replaced another empty window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) struct Outcomes(pub(in super::super) u64);

const TAG_SHIFT: u32 = 62;
const REGISTER: u64 = (1 << TAG_SHIFT) - 1;
const HALF_SHIFT: u32 = 31;
const HALF: u64 = (1 << HALF_SHIFT) - 1;

impl Outcomes {
    pub(in super::super) const fn empty(generation: u32) -> Self {
        Self((generation as u64) << TAG_SHIFT | 1)
    }

    /// Returns the word of a window in which `size` calls succeeded.
    pub(in super::super) const fn all_successes(generation: u32, size: u32) -> Self {
        Self((generation as u64) << TAG_SHIFT | 1 << size)
    }

    pub(in super::super) const fn max_calls(with_slow: bool) -> u32 {
        if with_slow { HALF_SHIFT - 1 } else { TAG_SHIFT - 1 }
    }

    pub(in super::super) const fn counts(self, with_slow: bool) -> Counts {
        let register = self.0 & if with_slow { HALF } else { REGISTER };
        let slow = if with_slow { ((self.0 & REGISTER) >> HALF_SHIFT).count_ones() } else { 0 };
        Counts { calls: register.ilog2(), failures: register.count_ones() - 1, slow }
    }

    /// Adds an outcome and removes the oldest one if there are more than `size`.
    #[inline]
    pub(in super::super) const fn push(self, failed: bool, size: u32) -> Self {
        Self(self.0 & !REGISTER | push(self.0 & REGISTER, failed, size))
    }

    /// Adds a success to a full window. `all_successes` is the word of such a window.
    #[inline]
    pub(in super::super) const fn push_in_full(self, all_successes: Self) -> Self {
        // The end is the highest bit below the tag. Shifting moves it out of the window.
        let end = all_successes.0 & REGISTER;
        Self((self.0 << 1) & (end - 1) | all_successes.0)
    }

    /// Like [`push`](Self::push), but for a window that also counts slow calls.
    #[inline]
    pub(in super::super) const fn push_timed(self, failed: bool, slow: bool, size: u32) -> Self {
        let slowness = ((self.0 & REGISTER) >> HALF_SHIFT << 1 | slow as u64) & ((1 << size) - 1);
        Self(self.0 & !REGISTER | slowness << HALF_SHIFT | push(self.0 & HALF, failed, size))
    }
}

const fn push(register: u64, failed: bool, size: u32) -> u64 {
    let (pushed, end) = (register << 1 | failed as u64, 1 << size);
    if register >= end { pushed & (end - 1) | end } else { pushed }
}
