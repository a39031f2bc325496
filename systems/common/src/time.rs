//! The time of day, as the milliseconds that tables store.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the milliseconds since 1970 by the clock of this node.
///
/// To decide what to delete, use the clock of the database instead, because the clock of one node may be wrong.
pub fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

/// Returns milliseconds that can be added to [`now`] or subtracted from it without an overflow.
pub fn millis(time: Duration) -> i64 {
    time.as_millis().min(1 << 62) as i64
}
