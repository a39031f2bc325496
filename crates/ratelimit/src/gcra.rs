mod timeline;

use core::time::Duration;

use voussoir_core::{ConfigError, Nanos};

use crate::rate;
use crate::raw_decision::{RawDecision, Status};
use timeline::Timeline;

/// The generic cell rate algorithm (GCRA), on which token buckets and leaky buckets are built.
///
/// The state is one word: the tick at which the bucket will be full again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gcra {
    pub(crate) tokens: u32,
    pub(crate) period: Duration,
    pub(crate) burst: u32,
    pub(crate) debt: u32,
    timeline: Timeline,
}

impl Gcra {
    pub(crate) const fn new(tokens: u32, period: Duration, burst: u32, debt: u32) -> Self {
        Self { tokens, period, burst, debt, timeline: Timeline::new(tokens, period, burst, debt) }
    }

    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        if self.tokens == 0 {
            return Err(rate::zero("tokens"));
        }
        if self.burst == 0 {
            return Err(ConfigError::new("burst", self.burst, "1 or more"));
        }
        rate::validate_period(self.period)?;
        if !Timeline::allows_rate(self.tokens, self.period) {
            return Err(ConfigError::new("tokens", self.tokens, "at most 4 per nanosecond"));
        }
        Ok(())
    }

    /// Takes `n` tokens if the bucket has them. `RawDecision::at` is the tick at which the bucket
    /// will be full.
    #[inline]
    pub(crate) fn decide(&self, now: Nanos, full_at: &mut u64, n: u32) -> RawDecision {
        let tick = self.timeline.tick(now);
        let missing = full_at.saturating_sub(tick);
        let (cost, capacity) = (self.cost(n), self.timeline.capacity);
        // In this order, only one subtraction has to wait for the clock.
        if (cost <= capacity && missing <= capacity - cost) || n == 0 {
            let after = tick + missing + cost;
            if n > 0 {
                *full_at = after;
            }
            return RawDecision::new(Status::Allowed, 0, after, 0);
        }
        let status = if n > self.burst {
            Status::ExceedsCapacity
        } else {
            Status::denied(missing > self.timeline.depth)
        };
        RawDecision::new(status, 0, tick + missing, 0)
    }

    /// Returns the data from which a decision computes its figures.
    #[inline]
    pub(crate) fn level(&self, raw: RawDecision, now: Nanos, n: u32) -> BucketLevel {
        BucketLevel { timeline: self.timeline, burst: self.burst, cost: n, now, full_at: raw.at }
    }

    /// Takes `n` tokens without asking, until the debt is used up.
    pub(crate) fn force_consume(&self, now: Nanos, full_at: &mut u64, n: u32) {
        let tick = self.timeline.tick(now);
        let charged = (*full_at).max(tick).saturating_add(self.cost(n));
        // Never move a state back that is ahead of the clock: that is up to `recover_clock`.
        *full_at = charged.min(tick + self.timeline.depth).max(*full_at);
    }

    pub(crate) fn refund(&self, now: Nanos, full_at: &mut u64, n: u32) {
        let tick = self.timeline.tick(now);
        if *full_at > tick {
            *full_at = full_at.saturating_sub(self.cost(n)).max(tick);
        }
    }

    #[inline]
    pub(crate) fn is_full(&self, now: Nanos, full_at: u64) -> bool {
        full_at <= self.timeline.tick(now)
    }

    /// Returns the state of an empty bucket.
    pub(crate) fn empty(&self, now: Nanos) -> u64 {
        self.timeline.tick(now) + self.timeline.capacity
    }

    pub(crate) fn recover_clock(&self, now: Nanos, full_at: &mut u64) {
        if *full_at > self.timeline.tick(now) + self.timeline.depth {
            *full_at = self.empty(now);
        }
    }

    /// Returns the time in which an empty bucket fills up.
    pub(crate) fn refill_time(&self) -> Duration {
        let nanos = self.period.as_nanos() * u128::from(self.burst);
        let nanos = nanos.div_ceil(u128::from(self.tokens.max(1)));
        let seconds = u64::try_from(nanos / 1_000_000_000).unwrap_or(u64::MAX);
        Duration::new(seconds, (nanos % 1_000_000_000) as u32)
    }

    /// Returns the state of a bucket that is full `after` a time, but in no deeper debt than
    /// allowed.
    pub(crate) fn full_after(&self, now: Nanos, after: Duration) -> u64 {
        let deepest = self.timeline.tick(now) + self.timeline.depth;
        let full_at = self.timeline.tick_up(now.saturating_add(after));
        if after.is_zero() { 0 } else { full_at.min(deepest) }
    }

    #[cfg(feature = "std")]
    pub(crate) fn script_constants(&self) -> crate::shared::ScriptConstants {
        let Timeline { per_token, capacity, depth, .. } = self.timeline;
        let per_micro = self.timeline.per_nano() * 1000;
        crate::shared::ScriptConstants::Bucket { per_micro, per_token, capacity, depth }
    }

    #[inline]
    fn cost(&self, n: u32) -> u64 {
        self.timeline.per_token.saturating_mul(u64::from(n))
    }
}

/// How full a bucket is after a decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BucketLevel {
    timeline: Timeline,
    burst: u32,
    cost: u32,
    now: Nanos,
    /// The tick at which the bucket will be full.
    full_at: u64,
}

impl BucketLevel {
    pub(crate) fn limit(&self) -> u32 {
        self.burst
    }

    pub(crate) fn cost(&self) -> u32 {
        self.cost
    }

    pub(crate) fn remaining(&self) -> u32 {
        let missing = self.full_at.saturating_sub(self.timeline.tick(self.now));
        // At most the burst, because the capacity is `burst` tokens.
        (self.timeline.capacity.saturating_sub(missing) / self.timeline.per_token) as u32
    }

    pub(crate) fn retry_after(&self) -> Duration {
        let free = self.timeline.capacity.saturating_sub(self.cost_ticks());
        self.timeline.wait(self.now, self.full_at.saturating_sub(free))
    }

    /// Returns how long a request waits for its turn after it was admitted to a queue.
    pub(crate) fn delay(&self) -> Duration {
        self.timeline.wait(self.now, self.full_at.saturating_sub(self.cost_ticks()))
    }

    pub(crate) fn reset_after(&self) -> Duration {
        self.timeline.wait(self.now, self.full_at)
    }

    fn cost_ticks(&self) -> u64 {
        self.timeline.per_token.saturating_mul(u64::from(self.cost))
    }
}
