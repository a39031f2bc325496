//! Tells the code around a call that non-idempotent work has timed out, and so may still take effect.
//!
//! A handler can report such a timeout with any error. `IdempotencyLayer` must still learn of it, or it would run
//! the work again.

use std::cell::Cell;

thread_local! {
    static TIMEOUTS: Cell<u64> = const { Cell::new(0) };
}

/// Notes that a non-idempotent attempt has timed out.
pub(crate) fn note() {
    TIMEOUTS.set(TIMEOUTS.get().wrapping_add(1));
}

/// Calls `poll`, and returns whether such an attempt timed out during the call. Not part of the public API.
#[doc(hidden)]
pub fn watch_for_unknown_outcome<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    let before = TIMEOUTS.get();
    let result = poll();

    (result, TIMEOUTS.get() != before)
}
