//! A time that never goes backward. Otherwise, a clock that is set back by a day would keep values and delay
//! writes for a day.

use voussoir_core::{Clock, Nanos};

/// The sum of the forward steps of a clock since its first reading.
#[derive(Default)]
pub(crate) struct SteadyTime {
    now: Nanos,
    last_reading: Option<Nanos>,
}

impl SteadyTime {
    /// Reads the clock under the lock of the owner. Readings that arrived out of order would look like steps.
    pub(crate) fn advance(&mut self, clock: &Clock) -> Nanos {
        let reading = clock.now();
        if let Some(last) = self.last_reading.replace(reading) {
            self.now = self.now.saturating_add(reading.saturating_duration_since(last));
        }
        self.now
    }

    pub(crate) fn now(&self) -> Nanos {
        self.now
    }
}
