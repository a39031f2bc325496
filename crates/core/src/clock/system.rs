//! The time of the operating system, and the timers that wait for it.

use std::sync::LazyLock;
use std::time::Duration;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use crate::Nanos;

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// Timers panic if their end does not fit into an `Instant`. tokio also uses 30 years for "never".
const LONGEST_SLEEP: Duration = YEAR.saturating_mul(30);

/// Some platforms have no `Instant` before the start of the machine, so the origin is not stored.
static FIRST_READING: LazyLock<Instant> = LazyLock::new(Instant::now);

#[inline]
pub(crate) fn now() -> Nanos {
    #[cfg(feature = "tokio")]
    let now = tokio::time::Instant::now().into_std();
    #[cfg(not(feature = "tokio"))]
    let now = Instant::now();
    since_origin(now)
}

/// Converts an `Instant` to the time since the origin, which lies a year before the first reading.
///
/// A test can pause tokio's time before the first reading of the process. With a later origin, its clock
/// would show 0 until it has caught up.
#[inline]
fn since_origin(instant: Instant) -> Nanos {
    let first = Nanos::from_duration(YEAR);
    match instant.checked_duration_since(*FIRST_READING) {
        Some(later) => first.saturating_add(later),
        None => first.saturating_sub(FIRST_READING.saturating_duration_since(instant)),
    }
}

/// Returns the time since 1970, or 0 if the machine's clock shows an earlier time.
#[inline]
pub(crate) fn time_of_day() -> Nanos {
    Nanos::from_duration(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default())
}

pub(crate) async fn sleep(time: Duration) {
    // Any crate in a build can turn the feature on, and tokio's timer panics outside a runtime.
    #[cfg(feature = "tokio")]
    if tokio::runtime::Handle::try_current().is_ok() {
        return tokio::time::sleep(time.min(LONGEST_SLEEP)).await;
    }
    sleep_without_runtime(time).await;
}

/// Creates a timer without reading the clock. Returns `None` outside a runtime, and if `end` is very early or late.
#[cfg(feature = "tokio")]
pub(crate) fn tokio_timer(end: Nanos) -> Option<tokio::time::Sleep> {
    tokio::runtime::Handle::try_current().ok()?;
    let since_first = end.as_duration().checked_sub(YEAR).filter(|&time| time <= LONGEST_SLEEP)?;
    Some(tokio::time::sleep_until((*FIRST_READING + since_first).into()))
}

pub(crate) async fn sleep_without_runtime(time: Duration) {
    futures_timer::Delay::new(time.min(LONGEST_SLEEP)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(unix)]
    fn time_also_passes_before_the_first_reading() {
        let (now, day) = (Instant::now(), YEAR / 365);
        let yesterday = since_origin(now.checked_sub(day).unwrap());
        assert_eq!(since_origin(now).saturating_duration_since(yesterday), day);
    }
}
