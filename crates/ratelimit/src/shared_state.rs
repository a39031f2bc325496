#[cfg(feature = "std")]
use voussoir_core::internal::Lock;

#[cfg(not(voussoir_loom))]
use core::hint::spin_loop;
#[cfg(not(voussoir_loom))]
use core::sync::atomic::{AtomicU64, Ordering};
#[cfg(voussoir_loom)]
use loom::hint::spin_loop;
#[cfg(voussoir_loom)]
use loom::sync::atomic::{AtomicU64, Ordering};

/// A state that threads share.
#[allow(unreachable_pub, reason = "Rust 1.88 overlooks the bound in a public trait")]
pub trait SharedState<S>: Default {
    /// Changes the state.
    ///
    /// `change` runs again if another thread changed the state in the meantime. Only its last run
    /// counts. If `change` leaves the state as it was, nothing is written.
    fn update<R>(&self, change: impl FnMut(&mut S) -> R) -> R;

    /// Reads the state.
    fn read<R>(&self, read: impl FnOnce(&S) -> R) -> R;
}

/// One word, changed by compare-and-swap.
#[derive(Debug, Default)]
pub struct AtomicState(AtomicU64);

// `Relaxed` is enough: the word is the only thing on which threads have to agree.
impl SharedState<u64> for AtomicState {
    #[inline]
    fn update<R>(&self, mut change: impl FnMut(&mut u64) -> R) -> R {
        let mut pauses = 4;
        loop {
            let before = self.0.load(Ordering::Relaxed);
            let mut after = before;
            let answer = change(&mut after);
            if after == before {
                return answer;
            }
            let swapped =
                self.0.compare_exchange_weak(before, after, Ordering::Relaxed, Ordering::Relaxed);
            if swapped.is_ok() {
                return answer;
            }
            pauses = back_off(pauses);
        }
    }

    #[inline]
    fn read<R>(&self, read: impl FnOnce(&u64) -> R) -> R {
        read(&self.0.load(Ordering::Relaxed))
    }
}

/// About 0.3 µs.
const MAX_PAUSES: u32 = 16;

/// Backs off after a failed compare-and-swap, so that the winner keeps the cache line for a few
/// more changes. Returns the number of pauses for the next failure.
#[cold]
fn back_off(pauses: u32) -> u32 {
    for _ in 0..pauses {
        spin_loop();
    }
    (pauses * 2).min(MAX_PAUSES)
}

/// A state of more than one word, behind a lock.
#[cfg(feature = "std")]
#[derive(Debug, Default)]
pub struct LockedState<S>(Lock<S>);

#[cfg(feature = "std")]
impl<S: Default> SharedState<S> for LockedState<S> {
    #[inline]
    fn update<R>(&self, mut change: impl FnMut(&mut S) -> R) -> R {
        change(&mut self.0.lock())
    }

    #[inline]
    fn read<R>(&self, read: impl FnOnce(&S) -> R) -> R {
        read(&self.0.lock())
    }
}
