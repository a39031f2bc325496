//! A node's current time. It normally comes from the node's own clock. While most other nodes
//! disagree with that clock, it comes from their clocks instead.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use voussoir::quorum::{ActorId, Clock, ConfigError, Hlc, HlcError, HlcTime, Nanos, Stamp};

use crate::error::{Outcome, unavailable};
use crate::failure_detector::Links;

/// A node's source of the current time, and of the timestamps for writes.
pub(crate) struct Time {
    links: Arc<Links>,
    writer: Mutex<Writer>,
}

/// A hybrid logical clock, and the actor id that goes into its timestamps. Each new clock gets a
/// new actor id, because a new clock can repeat the readings of an earlier one.
struct Writer {
    actor: ActorId,
    clock: Hlc,
}

impl Time {
    pub(crate) fn new(links: Arc<Links>) -> Result<Self, ConfigError> {
        Ok(Self { writer: Mutex::new(Writer::new(Arc::clone(&links))?), links })
    }

    /// Returns the milliseconds since 1970. Uses the other nodes' time if a majority of all clocks
    /// disagree with this machine's clock.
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

    /// Returns whether a timestamp is so far in the future that no node could write a later one.
    pub(crate) fn is_future(&self, time: HlcTime) -> bool {
        self.writer.lock().clock.check(time).is_err()
    }

    /// Returns a timestamp for a new write. The timestamp is later than `after`.
    pub(crate) fn stamp(&self, after: HlcTime) -> Outcome<Stamp> {
        let mut writer = self.writer.lock();
        if let Err(HlcError::ClockBehind { .. }) = writer.clock.tick() {
            // The wall clock was ahead and has been set back. Start over with a new `Writer`,
            // because the old one could not write until the wall clock caught up with its last
            // timestamp.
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
