//! Tells the code around a call that work has timed out which is not idempotent, and so may still have its effect.
//!
//! A handler can report such a timeout with any error. `IdempotencyLayer` must know of it all the same, or it would run
//! the work again.

use std::cell::Cell;

thread_local! {
    static TIMEOUTS: Cell<u64> = const { Cell::new(0) };
}

/// Notes that an attempt has timed out which is not idempotent.
pub(crate) fn note() {
    TIMEOUTS.set(TIMEOUTS.get().wrapping_add(1));
}

/// Calls `poll`, and returns whether it has left such an attempt behind. Not part of the public API.
#[doc(hidden)]
pub fn watch_for_unknown_outcome<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    let before = TIMEOUTS.get();
    let result = poll();

    (result, TIMEOUTS.get() != before)
}
