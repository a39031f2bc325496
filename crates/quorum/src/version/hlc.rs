use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use thiserror::Error;
use voussoir_core::{Clock, duration};

use crate::{ConfigError, HlcTime};

/// A hybrid logical clock (HLC), which provides timestamps for ordering writes across nodes.
///
/// Wall clocks differ between nodes, and can jump backward. An HLC stays close to the wall clock,
/// but each timestamp is later than all that it has issued or [observed](Self::observe).
///
/// **Whenever you receive data, [`check`](Self::check) its timestamp before you store it.**
/// Otherwise, one node whose clock is far ahead can write values that no other node can overwrite.
///
/// Use one clock per process; clones share their state. After a restart, `observe` the newest
/// timestamp that you have stored, and do not write until that call succeeds. Otherwise, if the
/// wall clock was set back, new writes get earlier timestamps than the stored values, and are lost.
///
/// A timestamp is the wall clock's millisecond with a counter of 0, or the previous timestamp plus
/// one if that is later (Kulkarni, Demirbas, Madappa, Avva and Leone, "Logical physical clocks",
/// 2014).
///
/// ```
/// # mod voussoir { pub use voussoir_quorum as quorum; }
/// use voussoir::quorum::{Hlc, HlcTime};
///
/// let ours = Hlc::builder().build()?;
/// let theirs = Hlc::builder().build()?;
/// let sent = theirs.tick()?;
/// assert!(ours.observe(sent)? > sent);
///
/// let in_an_hour = HlcTime::new(sent.millis() + 3_600_000, 0)?;
/// assert!(ours.check(in_an_hour).is_err()); // do not store the value that came with it
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[doc(alias = "hybrid logical clock")]
pub struct Hlc(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    last: Mutex<HlcTime>,
    max_drift: Duration,
    clock: Clock,
}

impl Hlc {
    /// Creates a builder.
    pub fn builder() -> HlcBuilder {
        HlcBuilder::default()
    }

    /// Returns a timestamp for a local event or a message to be sent.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_quorum as quorum; }
    /// use voussoir::quorum::{Hlc, ManualClock};
    ///
    /// let hlc = Hlc::builder().clock(&ManualClock::new()).build()?; // a clock that stands still
    /// assert!(hlc.tick()? < hlc.tick()?);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an [`HlcError`] if the next timestamp would be more than
    /// [`max_drift`](HlcBuilder::max_drift) ahead of the wall clock, for example because that clock
    /// was set back.
    pub fn tick(&self) -> Result<HlcTime, HlcError> {
        self.observe(HlcTime::ZERO)
    }

    /// Advances the clock past `remote`, and returns a new, later timestamp.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_quorum as quorum; }
    /// use voussoir::quorum::{Hlc, HlcTime, ManualClock};
    ///
    /// let hlc = Hlc::builder().clock(&ManualClock::new()).build()?;
    /// let remote = HlcTime::new(hlc.tick()?.millis() + 200, 0)?; // from a clock that is ahead
    /// assert!(hlc.observe(remote)? > remote);
    /// assert!(hlc.tick()? > remote);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the errors of [`check`](Self::check) and [`tick`](Self::tick). The clock is then
    /// unchanged.
    pub fn observe(&self, remote: HlcTime) -> Result<HlcTime, HlcError> {
        let mut last = self.0.last.lock();
        // Read the wall clock under the lock. Otherwise, another thread could store a later reading
        // first, and ours would look as if the clock had been set back.
        let wall = self.wall();
        self.check_against(wall, remote)?;

        if let Some(by) = self.too_far_ahead(wall, *last) {
            return Err(HlcError::ClockBehind { by });
        }

        let next = remote.max(*last).successor().max(wall);
        if self.too_far_ahead(wall, next).is_some() {
            return Err(HlcError::Exhausted);
        }

        *last = next;
        Ok(next)
    }

    /// Checks that a timestamp from another node is not too far in the future. This does not change
    /// the clock.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_quorum as quorum; }
    /// use voussoir::quorum::{Hlc, HlcTime, ManualClock};
    ///
    /// let hlc = Hlc::builder().clock(&ManualClock::new()).build()?;
    /// let now = hlc.tick()?.millis();
    /// assert!(hlc.check(HlcTime::new(now + 500, 0)?).is_ok());
    /// assert!(hlc.check(HlcTime::new(now + 501, 0)?).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`HlcError::DriftExceeded`] if the first timestamp after `remote` is more than
    /// [`max_drift`](HlcBuilder::max_drift) ahead of the wall clock. Reject the data that came with
    /// it, because this clock could not overwrite it yet.
    pub fn check(&self, remote: HlcTime) -> Result<(), HlcError> {
        self.check_against(self.wall(), remote)
    }

    fn wall(&self) -> HlcTime {
        HlcTime::from_wall(self.0.clock.now())
    }

    fn check_against(&self, wall: HlcTime, remote: HlcTime) -> Result<(), HlcError> {
        // Check the successor of `remote`, because this node must be able to issue a later
        // timestamp to overwrite the value that came with `remote`.
        let Some(ahead) = self.too_far_ahead(wall, remote.successor()) else { return Ok(()) };
        Err(HlcError::DriftExceeded { remote, ahead, max: self.0.max_drift })
    }

    fn too_far_ahead(&self, wall: HlcTime, time: HlcTime) -> Option<Duration> {
        let ahead = Duration::from_millis(time.millis().checked_sub(wall.millis())?);
        (ahead > self.0.max_drift).then_some(ahead)
    }
}

/// A builder for an [`Hlc`].
#[derive(Clone, Debug, PartialEq)]
#[cfg_attr(feature = "serde", derive(::serde::Serialize, ::serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(default, deny_unknown_fields))]
#[must_use = "call `build` to create the clock"]
pub struct HlcBuilder {
    #[cfg_attr(feature = "serde", serde(with = "duration"))]
    max_drift: Duration,
    #[cfg_attr(feature = "serde", serde(skip))]
    clock: Clock,
}

impl Default for HlcBuilder {
    fn default() -> Self {
        Self { max_drift: Duration::from_millis(500), clock: Clock::wall() }
    }
}

impl HlcBuilder {
    /// Sets how far a timestamp may be ahead of the wall clock. The default is 500 ms.
    pub fn max_drift(self, max_drift: Duration) -> Self {
        Self { max_drift, ..self }
    }

    /// Sets the wall clock, which must return the time since 1970. The default is [`Clock::wall`].
    pub fn clock(self, clock: impl Into<Clock>) -> Self {
        Self { clock: clock.into(), ..self }
    }

    /// Creates the clock.
    ///
    /// # Errors
    ///
    /// Returns an error if `max_drift` is more than one day.
    pub fn build(self) -> Result<Hlc, ConfigError> {
        let Self { max_drift, clock } = self;
        if max_drift > Duration::from_hours(24) {
            return Err(ConfigError::new("max_drift", duration::text(max_drift), "at most 1 day"));
        }
        Ok(Hlc(Arc::new(Shared { last: Mutex::new(HlcTime::ZERO), max_drift, clock })))
    }
}

/// Why an [`Hlc`] rejected a remote timestamp, or could not provide a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum HlcError {
    /// A remote timestamp is too far ahead of this node's wall clock.
    #[error(
        "remote time {remote} is {} ahead of the wall clock: expected at most the max_drift of {}",
        duration::text(*ahead),
        duration::text(*max)
    )]
    DriftExceeded {
        /// The remote timestamp.
        remote: HlcTime,
        /// How far ahead of the wall clock the first timestamp after `remote` would be.
        ahead: Duration,
        /// The clock's [`max_drift`](HlcBuilder::max_drift).
        max: Duration,
    },
    /// The wall clock was set back, and is now more than `max_drift` behind the last timestamp, so
    /// other nodes would reject the next timestamp. The error ends when the wall clock has caught
    /// up. A new `Hlc` would work immediately, but its writes could lose to earlier writes.
    #[error("wall clock is {} behind the last timestamp: retry later", duration::text(*by))]
    ClockBehind {
        /// The difference between the wall clock and the last timestamp.
        by: Duration,
    },
    /// The current millisecond has no timestamps left, and a remote timestamp has already pushed
    /// the clock `max_drift` ahead. Retry after 1 ms.
    #[error("no timestamps left within max_drift of the wall clock: retry in 1ms")]
    Exhausted,
}
