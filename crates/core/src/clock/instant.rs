//! Converts an [`Instant`] to [`Nanos`].

// On Linux and in browsers, only tokio's clock returns an `Instant`.
#![cfg_attr(
    all(any(target_os = "linux", target_os = "unknown"), not(feature = "tokio")),
    allow(dead_code)
)]

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use crate::Nanos;

pub(super) const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Some platforms have no `Instant` before the start of the machine, so the origin is not stored.
static FIRST_READING: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Converts an `Instant` to the time since the origin, which lies a year before the first reading.
///
/// A test can pause tokio's time before the first reading of the process. With a later origin, its
/// clock would show 0 until it has caught up.
#[inline]
pub(super) fn since_origin(instant: Instant) -> Nanos {
    let first = Nanos::from_duration(YEAR);
    match instant.checked_duration_since(*FIRST_READING) {
        Some(later) => first.saturating_add(later),
        None => first.saturating_sub(FIRST_READING.saturating_duration_since(instant)),
    }
}

/// Returns a time since the origin, and the `Instant` of the same moment.
#[cfg(feature = "tokio")]
pub(super) fn moment() -> (Nanos, Instant) {
    (Nanos::from_duration(YEAR), *FIRST_READING)
}

// On Windows, an `Instant` may not reach back before the start of the machine.
#[cfg(test)]
#[cfg(unix)]
mod tests {
    use super::*;

    #[test]
    fn time_also_passes_before_the_first_reading() {
        let now = Instant::now();
        let day = YEAR / 365;
        let yesterday = since_origin(now.checked_sub(day).unwrap());
        assert_eq!(since_origin(now).saturating_duration_since(yesterday), day);
    }
}
