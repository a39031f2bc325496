// On Linux and in browsers, only tokio's clock needs this conversion, so it is dead code without
// the `tokio` feature.
#![cfg_attr(
    all(any(target_os = "linux", target_os = "unknown"), not(feature = "tokio")),
    allow(dead_code)
)]

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use crate::Nanos;

/// Monotonic times begin at a year, so that subtracting a duration does not saturate at zero.
pub(super) const YEAR: Duration = Duration::from_hours(365 * 24);

/// The reference point for conversions. The clock's origin lies a year earlier, but we cannot store
/// the origin itself: on some platforms, an `Instant` cannot be earlier than the boot time.
static FIRST_READING: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Converts an `Instant` to the time since the origin, which lies a year before `FIRST_READING`.
///
/// The year leaves room for earlier instants, which occur if a test pauses tokio's time before
/// `FIRST_READING` is set. Without that room, they would all be converted to 0.
#[inline]
pub(super) fn since_origin(instant: Instant) -> Nanos {
    let first = Nanos::from_duration(YEAR);
    match instant.checked_duration_since(*FIRST_READING) {
        Some(later) => first.saturating_add(later),
        None => first.saturating_sub(FIRST_READING.saturating_duration_since(instant)),
    }
}

#[cfg(feature = "tokio")]
pub(super) fn moment() -> (Nanos, Instant) {
    (Nanos::from_duration(YEAR), *FIRST_READING)
}

// The test needs an `Instant` from yesterday, which Windows may not have if it has booted since.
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
