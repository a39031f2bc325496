#[cfg(feature = "std")]
use alloc::boxed::Box;

#[cfg(feature = "std")]
use crate::request_log::RequestLog;
#[cfg(feature = "std")]
use crate::shared_state::LockedState;
use crate::shared_state::{AtomicState, SharedState};

/// The state of a [`Limit`](super::Limit): one word, or a box if the algorithm needs more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitState {
    Word(u64),
    #[cfg(feature = "std")]
    Log(Box<RequestLog>),
}

impl Default for LimitState {
    fn default() -> Self {
        Self::Word(0)
    }
}

/// A state that [`LimitState`] can hold.
///
/// If a `LimitState` holds the state of another algorithm, or of a new key, it counts as the
/// default state.
pub(super) trait Variant: Default + PartialEq {
    fn get(state: &LimitState) -> Option<&Self>;
    fn get_mut(state: &mut LimitState) -> Option<&mut Self>;
    fn into_state(self) -> LimitState;
}

impl LimitState {
    #[inline]
    pub(super) fn read<S: Variant, R>(&self, read: impl FnOnce(&S) -> R) -> R {
        match S::get(self) {
            Some(state) => read(state),
            None => read(&S::default()),
        }
    }

    #[inline]
    pub(super) fn update<S: Variant, R>(&mut self, update: impl FnOnce(&mut S) -> R) -> R {
        if let Some(state) = S::get_mut(self) {
            return update(state);
        }
        let mut state = S::default();
        let answer = update(&mut state);
        if state != S::default() {
            *self = state.into_state();
        }
        answer
    }
}

macro_rules! variant {
    ($state:ty, $variant:ident, $wrap:expr) => {
        impl Variant for $state {
            #[inline]
            fn get(state: &LimitState) -> Option<&Self> {
                match state {
                    LimitState::$variant(state) => Some(state),
                    #[allow(unreachable_patterns, reason = "without `std`, there is one variant")]
                    _ => None,
                }
            }

            #[inline]
            fn get_mut(state: &mut LimitState) -> Option<&mut Self> {
                match state {
                    LimitState::$variant(state) => Some(state),
                    #[allow(unreachable_patterns, reason = "without `std`, there is one variant")]
                    _ => None,
                }
            }

            fn into_state(self) -> LimitState {
                LimitState::$variant($wrap(self))
            }
        }
    };
}

variant!(u64, Word, core::convert::identity);
#[cfg(feature = "std")]
variant!(RequestLog, Log, Box::new);

/// An atomic word, or a lock if the algorithm needs more than one word.
#[derive(Debug)]
pub enum SharedLimitState {
    Word(AtomicState),
    #[cfg(feature = "std")]
    More(LockedState<LimitState>),
}

impl Default for SharedLimitState {
    fn default() -> Self {
        Self::Word(AtomicState::default())
    }
}

impl SharedState<LimitState> for SharedLimitState {
    #[inline]
    fn update<R>(&self, mut change: impl FnMut(&mut LimitState) -> R) -> R {
        match self {
            Self::Word(shared) => shared.update(|word| {
                let mut state = LimitState::Word(*word);
                let answer = change(&mut state);
                state.read(|after: &u64| *word = *after);
                answer
            }),
            #[cfg(feature = "std")]
            Self::More(shared) => shared.update(change),
        }
    }

    #[inline]
    fn read<R>(&self, read: impl FnOnce(&LimitState) -> R) -> R {
        match self {
            Self::Word(shared) => shared.read(|word| read(&LimitState::Word(*word))),
            #[cfg(feature = "std")]
            Self::More(shared) => shared.read(read),
        }
    }
}
