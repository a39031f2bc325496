use std::fmt;
use std::time::Duration;

use crate::algorithm::rate::{Rate, constructors};
use crate::algorithm::state::{Algorithm, Log, Settle, State};
use crate::decision::Decision;

/// An exact sliding window, which allows `limit` requests in any period.
///
/// The log remembers each request, so use it for limits that are small or must be exact.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use std::time::Duration;
/// use voussoir::ratelimit::{ManualClock, RateLimiter, SlidingWindowLog};
///
/// let clock = ManualClock::new();
/// let limiter = RateLimiter::builder(SlidingWindowLog::per_hour(2)).clock(&clock).build()?;
/// assert!(limiter.check("ada").is_allowed());
/// clock.advance(Duration::from_mins(15));
/// assert!(limiter.check("ada").is_allowed());
/// let denied = limiter.check("ada").into_result().unwrap_err();
/// assert_eq!(denied.retry_after(), Some(Duration::from_mins(45)));
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
///
/// # Guarantees
///
/// At most `limit` requests are allowed in any interval of length `period`, and a request is denied
/// only if it would exceed that limit. A request stops counting exactly one `period` after it was
/// made.
///
/// # Memory
///
/// Each key takes 64 bytes, plus 16 to 32 bytes for each request in its busiest period (at least
/// four), whatever the request costs.
///
/// A check takes constant time on average. Denying a cost of `n` looks at up to `n` logged
/// requests, and at canceled [reservations](crate::Reservation) among them. In Redis, a
/// reservation's refund rewrites each of the key's later requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct SlidingWindowLog {
    pub(crate) rate: Rate,
}

constructors!(SlidingWindowLog, limit, "`limit` requests");

impl SlidingWindowLog {
    /// Allows `limit` requests in any interval of length `period`.
    pub const fn new(limit: u32, period: Duration) -> Self {
        Self { rate: Rate::new(limit, period) }
    }

    /// Removes expired requests from the key's log, and returns the log.
    fn current<'a>(&self, state: &'a mut State, now: u64) -> &'a mut Log {
        let State::Log(log) = state else {
            *state = State::Log(Box::default());
            return self.current(state, now);
        };

        while let Some(&(time, cost)) = log.requests.front()
            && time + self.rate.period <= now
        {
            log.requests.pop_front();
            log.used -= cost;
        }

        // If the clock was set back, some requests are dated in the future. Move them to `now`, so
        // that they expire after one period instead of waiting for the clock to catch up.
        if log.requests.back().is_some_and(|(time, _)| *time > now) {
            log.move_to_present(now);
        }
        log
    }
}

impl Algorithm for SlidingWindowLog {
    fn decide(&self, state: &mut State, now: u64, cost: u32) -> Decision {
        let Rate { count: limit, period } = self.rate;
        let log = self.current(state, now);
        let until_expiry = |(time, _): &(u64, u32)| time + period - now;
        let reset = log.requests.back().map_or(0, until_expiry);

        let left = limit.saturating_sub(log.used);
        if cost <= left {
            let reset = if cost > 0 { period } else { reset };
            return Decision::allowed(limit, cost, left - cost, reset);
        }

        Decision::denied(limit, cost, left, reset, || {
            let mut used = log.used;
            let makes_room = log.requests.iter().find(|(_, expired)| {
                used -= expired;
                used <= limit - cost
            });
            makes_room.map_or(0, until_expiry)
        })
    }

    fn consume(&self, state: &mut State, now: u64, cost: u32) {
        self.current(state, now).push(now, cost, self.rate.count);
    }

    fn refund(&self, state: &mut State, now: u64, mut cost: u32) {
        let log = self.current(state, now);
        log.used = log.used.saturating_sub(cost);
        while let Some((time, newest)) = log.requests.pop_back() {
            if newest > cost {
                return log.requests.push_back((time, newest - cost));
            }
            cost -= newest;
        }
    }
}

impl Settle for SlidingWindowLog {
    /// Lowers the cost of the reservation's own entry. If the newest entry were lowered instead,
    /// the unused tokens would become free a second time when the reservation expires.
    fn refund_unused(&self, state: &mut State, now: u64, charged_at: u64, cost: u32) {
        self.current(state, now).refund_at(charged_at, cost);
    }

    fn charge_excess(&self, state: &mut State, now: u64, cost: u32) {
        self.current(state, now).push(now, cost, u32::MAX);
    }
}

impl fmt::Display for SlidingWindowLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log {}", self.rate)
    }
}
