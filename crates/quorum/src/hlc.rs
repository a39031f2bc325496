use core::time::Duration;

use thiserror::Error;
use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, WallClock, duration};

use crate::{ConfigError, HlcTime};

#[cfg(not(voussoir_loom))]
use core::sync::atomic::{AtomicU64, Ordering};
#[cfg(voussoir_loom)]
use loom::sync::atomic::{AtomicU64, Ordering};

/// A hybrid logical clock: its readings always increase, stay close to the wall clock, and are later than
/// every remote reading it has observed.
///
/// Use **one clock for each actor**, and share it by reference or in an `Arc`. A reading takes one atomic
/// operation and no lock.
///
/// Each reading is the current millisecond of the wall clock, or the last reading plus one if that is
/// later (Kulkarni, Demirbas, Madappa, Avva and Leone, "Logical physical clocks", 2014).
///
/// ```
/// # mod voussoir { pub mod quorum { pub use voussoir_quorum::*; } }
/// use voussoir::quorum::{Hlc, Nanos};
///
/// let (ours, theirs) = (Hlc::builder().build()?, Hlc::builder().build()?);
/// let sent = theirs.tick_at(Nanos::from_millis(1_000))?;
/// let received = ours.observe_at(Nanos::from_millis(990), sent)?; // our wall clock is 10 ms behind
/// assert!(received > sent);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Hlc<C = WallClock> {
    /// The bits of the last reading.
    last: AtomicU64,
    max_drift: Duration,
    clock: C,
}

/// Builder for a [`Hlc`].
#[derive(Clone, Copy, Debug)]
#[must_use = "call `build` to create the clock"]
pub struct HlcBuilder<C = WallClock> {
    max_drift: Duration,
    resume_from: HlcTime,
    clock: C,
}

/// A hybrid logical clock has no reading to return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HlcError {
    /// A remote reading is too far ahead of the wall clock. Reject the data that came with it, too.
    #[error(
        "remote time {remote} is {} ahead of the wall clock: expected at most {}",
        duration::text(*ahead),
        duration::text(*max)
    )]
    DriftExceeded {
        /// The remote reading.
        remote: HlcTime,
        /// How far it is ahead.
        ahead: Duration,
        /// How far it may be ahead.
        max: Duration,
    },
    /// The clock has reached the year 10889, the end of its range.
    #[error("clock exhausted: {} is its last reading", HlcTime::MAX)]
    Exhausted,
}

impl Hlc {
    /// Starts building a clock.
    pub const fn builder() -> HlcBuilder {
        HlcBuilder {
            max_drift: Duration::from_millis(500),
            resume_from: HlcTime::ZERO,
            clock: WallClock,
        }
    }
}

impl<C> HlcBuilder<C> {
    /// Sets how far a remote reading may be ahead of the wall clock.
    ///
    /// The default is 500 ms, ten times the usual error of NTP over the internet.
    pub fn max_drift(self, max_drift: Duration) -> Self {
        Self { max_drift, ..self }
    }

    /// Lets the readings start at a mark stored before a restart. See [`Hlc::high_water`].
    pub fn resume_from(self, resume_from: HlcTime) -> Self {
        Self { resume_from, ..self }
    }

    /// Sets the wall clock. The default is the operating system's.
    pub fn clock<D>(self, clock: D) -> HlcBuilder<D> {
        HlcBuilder { max_drift: self.max_drift, resume_from: self.resume_from, clock }
    }

    /// Creates the clock.
    ///
    /// # Errors
    ///
    /// Returns an error if `max_drift` is more than one day.
    pub fn build(self) -> Result<Hlc<C>, ConfigError> {
        if self.max_drift > Duration::from_secs(24 * 3600) {
            let given = duration::text(self.max_drift);
            return Err(ConfigError::new("max_drift", given, "at most 1 day"));
        }
        // The stored mark itself was never returned as a reading.
        let last = AtomicU64::new(self.resume_from.to_bits().saturating_sub(1));
        Ok(Hlc { last, max_drift: self.max_drift, clock: self.clock })
    }
}

impl<C> Hlc<C> {
    /// Returns a reading for a local event or a message to be sent, with the wall clock at `now`.
    ///
    /// # Errors
    ///
    /// Returns [`HlcError::Exhausted`] in the year 10889.
    #[inline]
    pub fn tick_at(&self, now: Nanos) -> Result<HlcTime, HlcError> {
        self.advance(HlcTime::from_wall(now).to_bits())
    }

    /// Returns a reading that is later than `remote`, with the wall clock at `now`.
    ///
    /// # Errors
    ///
    /// Returns [`HlcError::DriftExceeded`] if `remote` is too far ahead of the wall clock. The clock is
    /// then unchanged. If it accepted the reading, it would run ahead forever, and so would every clock
    /// that observes it.
    #[inline]
    pub fn observe_at(&self, now: Nanos, remote: HlcTime) -> Result<HlcTime, HlcError> {
        let wall = HlcTime::from_wall(now);
        let ahead = Duration::from_millis(remote.millis().saturating_sub(wall.millis()));
        if ahead > self.max_drift {
            return Err(HlcError::DriftExceeded { remote, ahead, max: self.max_drift });
        }
        let next = remote.to_bits().checked_add(1).ok_or(HlcError::Exhausted)?;
        self.advance(next.max(wall.to_bits()))
    }

    /// Returns a mark that is later than all readings so far.
    ///
    /// After a restart, the wall clock may be behind. To keep the readings increasing, store a mark some
    /// seconds ahead before you use the readings below it, and pass it to
    /// [`resume_from`](HlcBuilder::resume_from) after the restart.
    ///
    /// ```
    /// # mod voussoir { pub mod quorum { pub use voussoir_quorum::*; } }
    /// use std::time::Duration;
    /// use voussoir::quorum::{Hlc, Nanos};
    ///
    /// let clock = Hlc::builder().build()?;
    /// let last = clock.tick_at(Nanos::from_secs(100))?;
    /// let mark = clock.high_water().saturating_add(Duration::from_secs(10));
    ///
    /// let resumed = Hlc::builder().resume_from(mark).build()?;
    /// assert!(resumed.tick_at(Nanos::from_secs(50))? > last);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn high_water(&self) -> HlcTime {
        HlcTime::from_bits(self.last.load(Ordering::Acquire).saturating_add(1))
    }

    /// Returns the next reading that is at least `earliest`.
    #[inline]
    fn advance(&self, earliest: u64) -> Result<HlcTime, HlcError> {
        let mut last = self.last.load(Ordering::Relaxed);
        loop {
            let next = last.checked_add(1).ok_or(HlcError::Exhausted)?.max(earliest);
            let swapped =
                self.last.compare_exchange_weak(last, next, Ordering::AcqRel, Ordering::Relaxed);
            match swapped {
                Ok(_) => return Ok(HlcTime::from_bits(next)),
                Err(changed) => last = changed,
            }
        }
    }
}

impl<C: ReadClock> Hlc<C> {
    /// Returns a reading for a local event or a message to be sent.
    ///
    /// # Errors
    ///
    /// See [`tick_at`](Self::tick_at).
    #[inline]
    pub fn tick(&self) -> Result<HlcTime, HlcError> {
        self.tick_at(self.clock.now())
    }

    /// Returns a reading that is later than `remote`. Call this for every message received.
    ///
    /// # Errors
    ///
    /// See [`observe_at`](Self::observe_at).
    #[inline]
    pub fn observe(&self, remote: HlcTime) -> Result<HlcTime, HlcError> {
        self.observe_at(self.clock.now(), remote)
    }
}

#[cfg(all(test, voussoir_loom))]
mod models {
    use loom::sync::Arc;
    use loom::thread;

    use super::*;

    const NOW: Nanos = Nanos::from_millis(5);

    #[test]
    fn threads_never_share_a_reading_and_see_readings_increase() {
        loom::model(|| {
            let clock = Arc::new(Hlc::builder().build().unwrap());
            let other = {
                let clock = Arc::clone(&clock);
                thread::spawn(move || [0; 2].map(|_| clock.tick_at(NOW).unwrap()))
            };
            let remote = HlcTime::from_wall(Nanos::from_millis(6));
            let ours = [clock.tick_at(NOW).unwrap(), clock.observe_at(NOW, remote).unwrap()];
            let theirs = other.join().unwrap();
            assert!(ours[0] < ours[1] && theirs[0] < theirs[1] && remote < ours[1]);
            assert!(ours.iter().all(|reading| !theirs.contains(reading)));
        });
    }
}
