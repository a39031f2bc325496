//! The time of a node: its own clock, or that of the others while most of them disagree with it.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use voussoir::quorum::{ActorId, Clock, ConfigError, Hlc, HlcError, HlcTime, Nanos, Stamp};

use crate::error::{Outcome, unavailable};
use crate::failure_detector::Links;

/// The source of all times that a node stores or compares.
pub(crate) struct Time {
    links: Arc<Links>,
    writer: Mutex<Writer>,
}

/// The source of timestamps. Each clock has a new id, because it can repeat the readings of an earlier
/// one.
struct Writer {
    actor: ActorId,
    clock: Hlc,
}

impl Time {
    pub(crate) fn new(links: Arc<Links>) -> Result<Self, ConfigError> {
        Ok(Self { writer: Mutex::new(Writer::new(Arc::clone(&links))?), links })
    }

    /// Returns the milliseconds since 1970.
    pub(crate) fn now(&self) -> u64 {
        agreed(&self.links)
    }

    /// Returns a warning if the clock of this machine disagrees with most others.
    pub(crate) fn warning(&self) -> Option<String> {
        let ours = wall();
        let theirs = self.links.outvote(ours)?;

        let direction = if ours > theirs { "ahead of" } else { "behind" };
        let seconds = ours.abs_diff(theirs) as f64 / 1000.0;
        Some(format!("the clock is {seconds:.1} s {direction} the other nodes"))
    }

    /// Returns whether a time is so far ahead that no node could write after it.
    pub(crate) fn is_future(&self, time: HlcTime) -> bool {
        self.writer.lock().clock.check(time).is_err()
    }

    /// Returns the stamp for a write that follows one at the time `after`.
    pub(crate) fn stamp(&self, after: HlcTime) -> Outcome<Stamp> {
        let mut writer = self.writer.lock();
        if let Err(HlcError::ClockBehind { .. }) = writer.clock.tick() {
            // The clock was ahead and has been corrected. The old actor would have to wait for that time.
            *writer = Writer::new(Arc::clone(&self.links)).map_err(unavailable)?;
        }
        Ok(Stamp::new(writer.clock.observe(after).map_err(unavailable)?, writer.actor))
    }
}

impl Writer {
    fn new(links: Arc<Links>) -> Result<Self, ConfigError> {
        let clock = Clock::new(move || Nanos::from_millis(agreed(&links)), tokio::time::sleep);
        Ok(Self { actor: ActorId::random(), clock: Hlc::builder().clock(clock).build()? })
    }
}

fn agreed(links: &Links) -> u64 {
    let ours = wall();
    links.outvote(ours).unwrap_or(ours)
}

/// Formats a duration for operators, without fractions of a second.
pub(crate) fn rounded(duration: Duration) -> impl Display {
    voussoir::duration::text(Duration::from_secs(duration.as_secs()))
}

/// Returns the milliseconds since 1970 on the clock of this machine.
pub(crate) fn wall() -> u64 {
    HlcTime::from_wall(Clock::wall().now()).millis()
}
