use std::time::Duration;

use super::rules::Rules;
use crate::NextError;

/// The time that one call may still wait for the generator's clock.
///
/// Counts the pauses instead of reading a second clock. So a clock that stands still ends the wait,
/// but a future that nobody polled for a while does not lose its turn.
#[derive(Debug)]
pub(crate) struct Waiting<'a> {
    rules: &'a Rules,
    waited: Duration,
}

/// A shorter pause counts as this much: no timer is more exact under load, and a clock that stopped
/// shortly before the next millisecond would otherwise cause millions of pauses.
const MIN_PAUSE: Duration = Duration::from_millis(1);

impl<'a> Waiting<'a> {
    pub(crate) const fn new(rules: &'a Rules) -> Self {
        Self { rules, waited: Duration::ZERO }
    }

    /// Returns how long to pause before retrying, or the error if the strategy does not allow it.
    pub(crate) fn pause(&mut self, refused: NextError) -> Result<Duration, NextError> {
        match (refused.retry_after(), self.rules.max_wait(&refused)) {
            (Some(pause), Some(max)) if pause <= max && self.waited < max => {
                self.waited = self.waited.saturating_add(pause.max(MIN_PAUSE));
                Ok(pause)
            }
            _ => Err(refused),
        }
    }
}
