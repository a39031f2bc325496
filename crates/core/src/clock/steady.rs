//! A clock that never goes back. Otherwise, a clock that is set back by a day would keep values,
//! delay writes, and hold circuit breakers open for a day.

use parking_lot::Mutex;

use crate::Nanos;

/// The sum of the forward steps of a clock.
#[derive(Default)]
pub(super) struct SteadyTime(Mutex<State>);

#[derive(Default)]
struct State {
    now: Nanos,
    last_reading: Nanos,
}

impl SteadyTime {
    /// Advances by the step since the last reading, and returns the time.
    pub(super) fn advance(&self, read_clock: impl FnOnce() -> Nanos) -> Nanos {
        // The clock is read under the lock, because readings out of order would look like steps.
        let mut state = self.0.lock();
        let reading = read_clock();

        let step = reading.saturating_duration_since(state.last_reading);
        *state = State { now: state.now.saturating_add(step), last_reading: reading };
        state.now
    }
}
