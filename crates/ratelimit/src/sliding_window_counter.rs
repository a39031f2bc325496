use core::fmt;
use core::time::Duration;

use voussoir_core::{ConfigError, Nanos, duration};

use crate::algorithm::{LimitAlgorithm, sealed};
use crate::decision::{Decision, Details};
use crate::rate;
use crate::raw_decision::RawDecision;
use crate::shared_state::AtomicState;
use crate::snapshot::LimiterSnapshot;
use crate::window_estimate::{WindowCounts, WindowEstimate};
use crate::windows::Windows;

/// A sliding window that is estimated from two counters: allows about `limit` requests in any
/// period.
///
/// It counts requests in fixed windows and assumes that those of the previous window were spread
/// evenly. After a quarter of the current window, three quarters of the previous count still apply.
/// So there is no burst at the edge of a window, and the state is one word per key.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::{Limiter, Nanos, SlidingWindowCounter};
///
/// let limiter = Limiter::builder(SlidingWindowCounter::per_minute(100)).build()?;
/// assert!(limiter.check_n_at(Nanos::from_secs(59), 100).is_allowed());
/// // Half of the requests still count after half of the next minute.
/// assert_eq!(limiter.peek_n_at(Nanos::from_secs(90), 0).remaining(), 50);
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
///
/// # Guarantees
///
/// Fewer than `2 × limit` requests are allowed in any period. The worst case is a burst at the end
/// of a window, followed by a steady stream. If you need a strict bound, use
/// [`SlidingWindowLog`](crate::SlidingWindowLog).
///
/// In a simulation with random arrivals, a limit of 100 per minute was exceeded by up to 12%:
///
#[doc = include_str!("../docs/error.svg")]
///
/// One 64-bit word holds the window's index and both counts, so the largest limit depends on the
/// period: 32,767 per second, or 262,143 per minute. For higher limits, use another algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlidingWindowCounter {
    limit: u32,
    period: Duration,
    windows: Windows,
    /// Bits of each count in the state.
    count_bits: u32,
}

impl SlidingWindowCounter {
    /// Allows about `limit` requests in any time of length `period`.
    pub const fn new(limit: u32, period: Duration) -> Self {
        let bits = u32::BITS - limit.leading_zeros();
        let windows = Windows::new(period, Nanos::ZERO);
        Self { limit, period, windows, count_bits: if bits == 0 { 1 } else { bits } }
    }

    /// Returns the number of requests per period.
    pub const fn limit(&self) -> u32 {
        self.limit
    }

    /// Returns the period.
    pub const fn period(&self) -> Duration {
        self.period
    }

    #[cfg(feature = "std")]
    pub(crate) fn script_constants(&self) -> crate::shared::ScriptConstants {
        let length = self.windows.length() / 1000;
        crate::shared::ScriptConstants::SlidingWindowCounter {
            length,
            limit: self.limit,
            count_bits: self.count_bits,
        }
    }

    /// Returns the window at `now` and the time since it began. After the last index that the state
    /// can hold, time stands still.
    #[inline]
    fn window(&self, now: Nanos) -> (u64, u64) {
        let (index, elapsed) = self.windows.at(now);
        let last = u64::MAX.checked_shr(2 * self.count_bits).unwrap_or(0);
        if index > last { (last, 0) } else { (index, elapsed) }
    }

    #[inline]
    fn estimate(&self, now: Nanos, counts: WindowCounts) -> WindowEstimate {
        WindowEstimate::new(counts, self.window(now), self.windows.length(), self.limit)
    }

    #[inline]
    fn unpack(&self, state: u64) -> WindowCounts {
        let mask = (1 << self.count_bits) - 1;
        let previous = ((state >> self.count_bits) & mask) as u32;
        // If the limit is too large, which `validate` rejects, the shift can be all 64 bits.
        let index = state.checked_shr(2 * self.count_bits).unwrap_or(0);
        WindowCounts { index, previous, count: (state & mask) as u32 }
    }

    #[inline]
    fn pack(&self, counts: WindowCounts) -> u64 {
        let index = counts.index.checked_shl(2 * self.count_bits).unwrap_or(0);
        index | (u64::from(counts.previous) << self.count_bits) | u64::from(counts.count)
    }
}

crate::rate::constructors!(SlidingWindowCounter, limit, "about `limit` requests");

impl sealed::Sealed for SlidingWindowCounter {}
#[cfg(feature = "std")]
impl sealed::Single for SlidingWindowCounter {}

impl LimitAlgorithm for SlidingWindowCounter {
    /// `[index | previous | count]`: each count has `count_bits`, and the window's index has the
    /// rest.
    type State = u64;
    type Shared = AtomicState;

    fn validate(&self) -> Result<(), ConfigError> {
        if self.limit == 0 {
            return Err(rate::zero("limit"));
        }
        rate::validate_period(self.period)?;
        // The indices must last for at least 2^62 ns, 146 years, because they must never repeat.
        let index_bits = u64::BITS.saturating_sub(2 * self.count_bits);
        if self.windows.length() >= (1 << 62_u32.saturating_sub(index_bits)) {
            return Ok(());
        }
        let index_bits = 62 - self.windows.length().ilog2().min(62);
        let most = (1_u64 << ((u64::BITS - index_bits) / 2).min(32)) - 1;
        let allowed = alloc::format!("up to {most} in {}", duration::text(self.period));
        Err(ConfigError::new("limit", self.limit, allowed))
    }

    /// `RawDecision::count`, `at`, and `until` are the current count, the window's index, and the
    /// previous count.
    #[inline]
    fn decide_at(&self, now: Nanos, state: &mut u64, n: u32) -> RawDecision {
        let before = self.unpack(*state);
        let (status, counts) = self.estimate(now, before).decide(n);
        let raw = RawDecision::new(status, counts.count, counts.index, u64::from(counts.previous));
        if n > 0 && raw.is_allowed() {
            // Within a window, only the count changes. Adding to the word is the shortest path for
            // the next request, which has to wait for it.
            let is_same_window = counts.index == before.index;
            *state = if is_same_window { *state + u64::from(n) } else { self.pack(counts) };
        }
        raw
    }

    #[inline]
    fn decision_at(&self, now: Nanos, raw: RawDecision, n: u32) -> Decision {
        let counts = WindowCounts { index: raw.at, previous: raw.until as u32, count: raw.count };
        Decision::new(raw, Details::Sliding(self.estimate(now, counts).with_cost(n)))
    }

    fn refund_at(&self, now: Nanos, state: &mut u64, n: u32) {
        let counts = self.estimate(now, self.unpack(*state)).counts();
        let from_previous = n.saturating_sub(counts.count);
        *state = self.pack(WindowCounts {
            index: counts.index,
            previous: counts.previous.saturating_sub(from_previous),
            count: counts.count.saturating_sub(n),
        });
    }

    #[inline]
    fn is_idle_at(&self, now: Nanos, state: &u64) -> bool {
        self.estimate(now, self.unpack(*state)).is_zero()
    }

    fn exhausted_at(&self, now: Nanos) -> u64 {
        let index = self.window(now).0;
        self.pack(WindowCounts { index, previous: 0, count: self.limit })
    }

    fn refill_time(&self) -> Duration {
        self.period
    }

    fn restore_at(&self, now: Nanos, snapshot: &LimiterSnapshot) -> u64 {
        // All used tokens count in full in the current window, wherever the saved one ended.
        let count = snapshot.usages().first().map_or(0, |usage| usage.1.min(self.limit));
        self.pack(WindowCounts { index: self.window(now).0, previous: 0, count })
    }

    fn recover_clock_at(&self, now: Nanos, state: &mut u64) {
        if self.unpack(*state).index > self.window(now).0 {
            *state = self.exhausted_at(now);
        }
    }
}

/// Writes the text that [`Limit`](crate::Limit) reads, for example `sliding 100/min`.
impl fmt::Display for SlidingWindowCounter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("sliding ")?;
        rate::write_rate(f, self.limit, self.period)
    }
}
