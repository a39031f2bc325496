//! Wall-clock time in milliseconds, which is how the tables store it.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the milliseconds since 1970 by the clock of this node.
///
/// To decide what to delete, use the clock of the database instead, because the clock of one node
/// may be wrong.
pub fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

/// Converts a duration to milliseconds, capped so that adding it to [`now`] or subtracting it
/// cannot overflow.
pub fn millis(time: Duration) -> i64 {
    time.as_millis().min(1 << 62) as i64
}
