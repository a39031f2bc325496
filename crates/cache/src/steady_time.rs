//! A time that never goes backward. Otherwise, a clock that is set back by a day would keep values and delay
//! writes for a day.

use voussoir_core::Nanos;

/// The sum of the forward steps of a clock since its first reading.
#[derive(Default)]
pub(crate) struct SteadyTime {
    now: Nanos,
    last_reading: Option<Nanos>,
}

impl SteadyTime {
    /// Advances to a reading. Take it under the owner's lock: readings out of order would look like steps.
    #[inline]
    pub(crate) fn advance(&mut self, reading: Nanos) -> Nanos {
        self.now = self.at(reading);
        self.last_reading = Some(reading);
        self.now
    }

    /// Returns the time of a later reading, without advancing.
    #[inline]
    pub(crate) fn at(&self, reading: Nanos) -> Nanos {
        let last = self.last_reading.unwrap_or(reading);
        let step = reading.as_nanos().saturating_sub(last.as_nanos());
        Nanos::from_nanos(self.now.as_nanos().saturating_add(step))
    }

    #[inline]
    pub(crate) fn now(&self) -> Nanos {
        self.now
    }
}
