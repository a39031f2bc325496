//! The generic cell rate algorithm (GCRA; ITU-T I.371), on which both buckets are built.
//!
//! The state is the time at which the bucket will be full. Tokens are rarely whole nanoseconds apart, so
//! time is counted in ticks: a nanosecond has `rate.count` ticks, and a token has `rate.period` ticks.
//! Nothing is rounded. The time is below 2^95 ticks and the deepest debt below 2^93, so 96 bits suffice.

use crate::decision::Decision;
use crate::rate::Rate;
use crate::state::{Algorithm, State};

/// The longest time by which waiting callers catch up. It covers the coarsest common timer, the 15.6 ms of Windows.
const MAX_LAG_MICROS: u16 = 16_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Gcra {
    pub(crate) rate: Rate,
    pub(crate) burst: u32,
    pub(crate) debt: u32,
    /// Whether each request is delayed until the tokens of the earlier ones have been refilled.
    pub(crate) is_queue: bool,
}

impl Algorithm for Gcra {
    #[inline]
    fn decide(&self, state: &mut State, now: u64, cost: u32) -> Decision {
        self.decision(self.missing(state, now), cost)
    }

    #[inline]
    fn check(&self, state: &mut State, now: u64, cost: u32) -> Decision {
        self.check_missing(self.missing(state, now), state, now, cost)
    }

    /// Needs no division, which matters because each new key checks several others.
    fn is_idle(&self, state: &mut State, now: u64) -> bool {
        self.missing(state, now) == 0
    }

    fn used(&self, state: &mut State, now: u64) -> u32 {
        u32::try_from(self.missing(state, now).div_ceil(self.ticks(1))).unwrap_or(u32::MAX)
    }

    fn until_used(&self, state: &mut State, now: u64, tokens: u32) -> u64 {
        self.nanos(self.missing(state, now).saturating_sub(self.ticks(tokens)))
    }

    #[inline]
    fn consume(&self, state: &mut State, now: u64, cost: u32) {
        *state = self.state(now, self.missing(state, now) + self.ticks(cost));
    }

    /// A small bucket overflows while a timer is late. So the request counts from the time at which the bucket became
    /// full. The state keeps the lag, because a timer that is several tokens late also delays the following requests.
    fn consume_paced(&self, state: &mut State, now: u64, cost: u32, has_waited: bool) {
        let State::Bucket { high, low, lag } = *state else {
            return self.consume(state, now, cost);
        };
        let full_at = u128::from(high) << 64 | u128::from(low);
        let overdue = self.nanos(self.tick(now).saturating_sub(full_at)).div_ceil(1000);
        let lag = match u16::try_from(overdue) {
            Ok(overdue @ ..=MAX_LAG_MICROS) if has_waited => overdue,
            Ok(..=MAX_LAG_MICROS) => lag,
            // No timer is this late: the key was idle, or nobody polled the future.
            _ => 0,
        };

        let earliest = self.tick(now.saturating_sub(u64::from(lag) * 1000));
        let full_at = full_at.max(earliest) + self.ticks(cost);
        *state = State::Bucket { high: (full_at >> 64) as u32, low: full_at as u64, lag };
    }

    fn refund(&self, state: &mut State, now: u64, cost: u32) {
        *state = self.state(now, self.missing(state, now).saturating_sub(self.ticks(cost)));
    }
}

// The usual check is always inlined, so that the compiler drops the divisions for figures that the caller does not read.
#[expect(clippy::inline_always)]
impl Gcra {
    /// Like `check`, but `recent` can be up to `lag` nanoseconds old. Returns `None` if only that could be the reason to
    /// deny the request.
    #[inline(always)]
    pub(crate) fn check_coarsely(
        &self,
        state: &mut State,
        recent: u64,
        lag: u64,
        cost: u32,
    ) -> Option<Decision> {
        let missing = self.missing(state, recent);
        let excess = (missing + self.ticks(cost)).saturating_sub(self.ticks(self.burst));
        let is_close_call = excess > 0 && excess <= self.tick(lag);
        if is_close_call { None } else { Some(self.check_missing(missing, state, recent, cost)) }
    }

    /// Decides on a request to a bucket that lacks `missing` ticks, and counts it if it is allowed.
    #[inline(always)]
    fn check_missing(&self, missing: u128, state: &mut State, now: u64, cost: u32) -> Decision {
        let decision = self.decision(missing, cost);
        if decision.is_allowed() && cost > 0 {
            *state = self.state(now, missing + self.ticks(cost));
        }
        decision
    }

    /// Decides on a request to a bucket that lacks `before` ticks.
    #[inline(always)]
    fn decision(&self, before: u128, cost: u32) -> Decision {
        let after = before + self.ticks(cost);
        let capacity = self.ticks(self.burst);
        let remaining = |missing| divide(capacity.saturating_sub(missing), self.rate.period) as u32;

        if after > capacity && cost > 0 {
            let wait = || self.nanos(after - capacity);
            return Decision::denied(self.burst, cost, remaining(before), self.nanos(before), wait);
        }

        let mut decision = Decision::allowed(self.burst, cost, remaining(after), self.nanos(after));
        if self.is_queue && cost > 0 {
            decision.delay = self.nanos(before);
        }
        decision
    }

    /// Returns a state that lacks as many tokens as `state` does in the bucket `old`.
    pub(crate) fn convert(&self, old: &Self, state: &mut State, now: u64) -> State {
        let (missing, old_token, token) = (old.missing(state, now), old.ticks(1), self.ticks(1));
        // In two parts, because `missing × token` can overflow.
        let fraction = (missing % old_token * token).div_ceil(old_token);
        self.state(now, missing / old_token * token + fraction)
    }

    /// Returns the ticks until the bucket is full.
    #[inline(always)]
    fn missing(&self, state: &mut State, now: u64) -> u128 {
        let State::Bucket { high, low, .. } = *state else { return 0 };
        let missing = (u128::from(high) << 64 | u128::from(low)).saturating_sub(self.tick(now));
        if missing <= self.depth() {
            return missing;
        }
        // The clock was set back.
        *state = self.state(now, missing);
        self.depth()
    }

    #[inline]
    fn state(&self, now: u64, missing: u128) -> State {
        let full_at = self.tick(now) + missing.min(self.depth());
        State::Bucket { high: (full_at >> 64) as u32, low: full_at as u64, lag: 0 }
    }

    /// Returns the ticks from the deepest debt to a full bucket.
    #[inline]
    fn depth(&self) -> u128 {
        self.ticks(self.burst) + self.ticks(self.debt)
    }

    #[inline]
    fn tick(&self, now: u64) -> u128 {
        u128::from(now) * u128::from(self.rate.count)
    }

    #[inline]
    pub(crate) fn ticks(&self, tokens: u32) -> u128 {
        u128::from(tokens) * u128::from(self.rate.period)
    }

    /// Converts ticks to nanoseconds, rounded up.
    #[inline(always)]
    pub(crate) fn nanos(&self, ticks: u128) -> u64 {
        let count = u64::from(self.rate.count);
        divide(ticks + u128::from(count.saturating_sub(1)), count)
    }
}

/// Divides, rounds down, and saturates. A division of 64 bits is several times faster than one of 128.
///
/// No caller passes 0. But a division that could panic would stay in the code even if nobody reads its result.
#[inline]
fn divide(ticks: u128, divisor: u64) -> u64 {
    let divisor = divisor.max(1);
    match u64::try_from(ticks) {
        Ok(ticks) => ticks / divisor,
        Err(_) => u64::try_from(ticks / u128::from(divisor)).unwrap_or(u64::MAX),
    }
}
