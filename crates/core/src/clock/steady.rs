//! Hides the backward jumps of a clock. Without this, setting a clock back by a day would keep
//! cached values, delay writes, and hold circuit breakers open for an extra day.

use parking_lot::Mutex;

use crate::Nanos;

/// A time that follows a clock when it moves forward, and stays put when it jumps backward.
#[derive(Default)]
pub(super) struct SteadyTime(Mutex<State>);

#[derive(Default)]
struct State {
    now: Nanos,
    last_reading: Nanos,
}

impl SteadyTime {
    /// Adds how far the clock has moved forward since the last reading, and returns the new time.
    pub(super) fn advance(&self, read_clock: impl FnOnce() -> Nanos) -> Nanos {
        // Read the clock under the lock. Otherwise, another thread could store a later reading
        // first, and ours would look as if the clock had been set back.
        let mut state = self.0.lock();
        let reading = read_clock();

        let step = reading.saturating_duration_since(state.last_reading);
        *state = State { now: state.now.saturating_add(step), last_reading: reading };
        state.now
    }
}
