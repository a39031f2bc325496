#![cfg(feature = "std")]

use core::fmt;
use core::time::Duration;

use voussoir_core::{ConfigError, Nanos};

use crate::algorithm::{LimitAlgorithm, sealed};
use crate::decision::{Decision, Details, Figures};
use crate::rate;
use crate::raw_decision::{RawDecision, Status};
use crate::request_log::{Packing, RequestLog};
use crate::shared::RequestsInLog;
use crate::shared_state::LockedState;
use crate::snapshot::{LimiterSnapshot, Usage};

/// An exact sliding window: allows `limit` requests in any period, by remembering each request.
///
/// Use it for small limits, and for limits that a contract defines. Its memory grows with the
/// number of requests.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use std::time::Duration;
/// use voussoir::ratelimit::{Limiter, Nanos, SlidingWindowLog};
///
/// let limiter = Limiter::builder(SlidingWindowLog::per_hour(2)).build()?;
/// assert!(limiter.check_at(Nanos::from_secs(0)).is_allowed());
/// assert!(limiter.check_at(Nanos::from_secs(600)).is_allowed());
/// let denied = limiter.check_at(Nanos::from_secs(900));
/// assert_eq!(denied.retry_after(), Some(Duration::from_secs(45 * 60)));
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
///
/// # Guarantees
///
/// At most `limit` requests are allowed in any time (t − period, t], and none is denied too early.
/// This is exact to the nanosecond while `limit × period` is below about 2^61 ns, for example 1,000
/// in 26 days. Above that, a request can count for up to 2^-30 of the period longer.
///
/// # Memory
///
/// A key needs 48 bytes, plus 8 bytes on the heap for each request of the last period, whatever its
/// cost. A check takes constant time on average. Denying a cost of `n` looks at up to `n` requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlidingWindowLog {
    limit: u32,
    period: Duration,
    packing: Packing,
}

impl SlidingWindowLog {
    /// Allows `limit` requests in any time of length `period`.
    pub const fn new(limit: u32, period: Duration) -> Self {
        Self { limit, period, packing: Packing::new(limit, period) }
    }

    /// Returns the number of requests per period.
    pub const fn limit(&self) -> u32 {
        self.limit
    }

    /// Returns whether the log counts every nanosecond.
    pub(crate) fn is_exact(&self) -> bool {
        self.packing.is_exact()
    }

    /// Returns a log that makes the same decision as the one that these figures describe.
    pub(crate) fn log_of(&self, requests: RequestsInLog) -> RequestLog {
        let RequestsInLog { oldest, newest, cost, free_at, freed } = requests;
        // A denied request fits as soon as the request at `free_at` expires.
        let parts = match freed {
            0 => [(oldest, cost.saturating_sub(1)), (newest, cost.min(1)), (newest, 0)],
            _ => [(oldest, freed - 1), (free_at, 1), (newest, cost.saturating_sub(freed))],
        };
        let mut log = RequestLog::default();
        for (time, cost) in parts.into_iter().filter(|(_, cost)| *cost > 0) {
            log.push(self.packing, self.packing.tick(time), cost, self.limit);
        }
        log
    }

    /// Returns a log in which all requests expire with the oldest.
    pub(crate) fn with_all_at_oldest(&self, log: &RequestLog) -> RequestLog {
        let mut lower = RequestLog::default();
        let requests = log.live_requests(self.packing, log.newest());
        let sum = requests.reduce(|(oldest, sum), (_, cost)| (oldest, sum + cost));
        if let Some((oldest, sum)) = sum {
            lower.push(self.packing, oldest, sum, self.limit);
        }
        lower
    }

    /// Returns the period.
    pub const fn period(&self) -> Duration {
        self.period
    }
}

crate::rate::constructors!(SlidingWindowLog, limit, "`limit` requests");

impl sealed::Sealed for SlidingWindowLog {}
impl sealed::Single for SlidingWindowLog {}

impl LimitAlgorithm for SlidingWindowLog {
    type State = RequestLog;
    type Shared = LockedState<RequestLog>;

    fn validate(&self) -> Result<(), ConfigError> {
        if self.limit == 0 {
            return Err(rate::zero("limit"));
        }
        rate::validate_period(self.period)
    }

    fn decide_at(&self, now: Nanos, log: &mut RequestLog, n: u32) -> RawDecision {
        let raw = self.preview_at(now, log, n);
        if n > 0 && raw.is_allowed() {
            let tick = self.packing.tick(now);
            log.remove(log.expired(self.packing, tick));
            log.push(self.packing, tick, n, self.limit);
        }
        raw
    }

    /// `RawDecision::count`, `at`, and `until` are the remaining requests, and the nanoseconds
    /// until a retry and until the whole limit is available.
    #[inline]
    fn preview_at(&self, now: Nanos, log: &RequestLog, n: u32) -> RawDecision {
        let tick = self.packing.tick(now);
        let live = log.live(log.expired(self.packing, tick));
        let remaining = self.limit.saturating_sub(live);
        let until_expiry = |tick| self.packing.until(now, self.packing.expires_at(tick));
        if n > 0 && n <= remaining {
            let reset = until_expiry(tick.max(log.newest()));
            return RawDecision::new(Status::Allowed, remaining - n, 0, reset);
        }
        let reset = if live == 0 { 0 } else { until_expiry(log.newest()) };
        match n {
            0 => RawDecision::new(Status::Allowed, remaining, 0, reset),
            n if n <= self.limit => {
                let free_at = log.free_at(self.packing, tick, n - remaining);
                let status = Status::denied(tick < log.newest());
                RawDecision::new(status, remaining, self.packing.until(now, free_at), reset)
            }
            _ => RawDecision::new(Status::ExceedsCapacity, remaining, 0, reset),
        }
    }

    #[inline]
    fn decision_at(&self, _: Nanos, raw: RawDecision, n: u32) -> Decision {
        Decision::new(raw, Details::Figures(Figures::from_raw(raw, self.limit, n)))
    }

    fn refund_at(&self, now: Nanos, log: &mut RequestLog, n: u32) {
        log.remove(log.expired(self.packing, self.packing.tick(now)));
        log.refund(self.packing, n);
    }

    fn is_idle_at(&self, now: Nanos, log: &RequestLog) -> bool {
        log.live(log.expired(self.packing, self.packing.tick(now))) == 0
    }

    fn exhausted_at(&self, now: Nanos) -> RequestLog {
        let mut log = RequestLog::default();
        log.push(self.packing, self.packing.tick(now), self.limit, self.limit);
        log
    }

    fn refill_time(&self) -> Duration {
        self.period
    }

    fn snapshot_at(&self, now: Nanos, log: &RequestLog) -> LimiterSnapshot {
        let requests = log.live_requests(self.packing, self.packing.tick(now));
        let usage =
            |(tick, cost)| Usage(self.packing.until(now, self.packing.expires_at(tick)), cost);
        LimiterSnapshot::new(requests.map(usage).collect())
    }

    fn restore_at(&self, now: Nanos, snapshot: &LimiterSnapshot) -> RequestLog {
        let mut log = RequestLog::default();
        let mut left = self.limit;
        for &Usage(counts_for, cost) in snapshot.usages() {
            let expires = now.saturating_add(Duration::from_nanos(counts_for));
            let tick = self.packing.tick_of_expiry(expires).min(self.packing.tick(now));
            let cost = cost.min(left);
            left -= cost;
            if cost > 0 {
                log.push(self.packing, tick, cost, self.limit);
            }
        }
        log
    }

    fn recover_clock_at(&self, now: Nanos, log: &mut RequestLog) {
        if log.newest() > self.packing.tick(now) {
            *log = self.exhausted_at(now);
        }
    }
}

/// Writes the text that [`Limit`](crate::Limit) reads, for example `log 100/h`.
impl fmt::Display for SlidingWindowLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("log ")?;
        rate::write_rate(f, self.limit, self.period)
    }
}
