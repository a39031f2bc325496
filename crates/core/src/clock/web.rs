//! The clocks and the timer of a JavaScript host, such as a browser or Node.js.
//!
//! On `wasm32-unknown-unknown`, the standard library panics when it reads the time or sleeps.

use std::sync::LazyLock;
use std::time::Duration;

use futures_timer::Delay;
use web_time::{Instant, UNIX_EPOCH};

pub(super) use self::now as recent;
use super::instant::YEAR;
#[cfg(feature = "tokio")]
pub(super) use super::instant::moment;
use crate::Nanos;

/// `setTimeout` fires immediately if its delay does not fit into 31 bits, which are 24.8 days.
const MAX_TIMER_MILLIS: u128 = i32::MAX as u128;

static FIRST_READING: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Returns the time since the first reading plus a [`YEAR`].
pub(super) fn now() -> Nanos {
    Nanos::from_duration(YEAR + FIRST_READING.elapsed())
}

pub(super) fn lag() -> Duration {
    Duration::ZERO
}

pub(super) fn time_of_day() -> Nanos {
    Nanos::from_duration(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Sets timers until the clock shows that `time` has passed. One timer is not always enough,
/// because Node.js can fire it a millisecond early, and because its delay is limited.
pub(super) async fn delay(time: Duration) {
    let end = now().saturating_add(time);
    let mut time_left = time;
    loop {
        // Round up. Some hosts advance their clock only by the delays of timers that have fired, so
        // a delay that was rounded down to 0 ms would never get us to `end`.
        let millis = time_left.as_nanos().div_ceil(1_000_000).min(MAX_TIMER_MILLIS);
        Delay::new(Duration::from_millis(millis as u64)).await;

        time_left = end.saturating_duration_since(now());
        if time_left.is_zero() {
            return;
        }
    }
}
