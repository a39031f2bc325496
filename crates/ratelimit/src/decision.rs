use core::cmp::Reverse;
use core::fmt;
use core::time::Duration;

use thiserror::Error;
use voussoir_core::internal::RetryHint;

use crate::gcra::BucketLevel;
use crate::raw_decision::{RawDecision, Status};
use crate::window_estimate::WindowEstimate;

/// The answer of a limiter: whether the request is allowed, and the figures for the next step or
/// for HTTP headers.
///
/// The figures are computed when you ask for them. If you only call
/// [`is_allowed`](Self::is_allowed), you do not pay for the others.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use std::time::Duration;
/// use voussoir::ratelimit::{Limiter, ManualClock, TokenBucket};
///
/// let limiter = Limiter::builder(TokenBucket::per_second(4)).clock(ManualClock::new()).build()?;
/// let decision = limiter.check_n(3);
/// assert!(decision.is_allowed());
/// assert_eq!(decision.remaining(), 1);
/// assert_eq!(decision.reset_after(), Duration::from_millis(750));
///
/// let decision = limiter.check_n(2);
/// assert!(!decision.is_allowed());
/// assert_eq!(decision.retry_after(), Some(Duration::from_millis(250)));
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug)]
#[must_use = "a limiter has no effect if you ignore its decision"]
pub struct Decision {
    status: Status,
    limit_index: u16,
    details: Details,
}

/// The data from which a decision computes its figures.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Details {
    /// A bucket, which may be in debt.
    Bucket(BucketLevel),
    /// A queue that delays requests.
    Queue(BucketLevel),
    Sliding(WindowEstimate),
    Figures(Figures),
}

/// Figures that the algorithm knows anyway. Times are in nanoseconds after the decision.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Figures {
    pub(crate) limit: u32,
    pub(crate) cost: u32,
    pub(crate) remaining: u32,
    pub(crate) retry_after: u64,
    pub(crate) reset_after: u64,
}

#[cfg(feature = "std")]
impl Figures {
    /// Reads the figures of an algorithm whose raw decisions hold the remaining requests, the
    /// nanoseconds until a retry, and the nanoseconds until a reset.
    #[inline]
    pub(crate) fn from_raw(raw: RawDecision, limit: u32, cost: u32) -> Self {
        let RawDecision { count: remaining, at: retry_after, until: reset_after, .. } = raw;
        Self { limit, cost, remaining, retry_after, reset_after }
    }
}

impl Decision {
    #[inline]
    pub(crate) fn new(raw: RawDecision, details: Details) -> Self {
        Self { status: raw.status, limit_index: raw.limit_index, details }
    }

    /// Returns the decision of [`Limit::Unlimited`](crate::Limit::Unlimited).
    pub(crate) fn unlimited(cost: u32) -> Self {
        let figures = Figures { limit: u32::MAX, cost, remaining: u32::MAX, ..Figures::default() };
        Self::new(RawDecision::new(Status::Allowed, 0, 0, 0), Details::Figures(figures))
    }

    /// Returns the decision of [`Limit::Blocked`](crate::Limit::Blocked).
    pub(crate) fn blocked(cost: u32) -> Self {
        let status = if cost == 0 { Status::Allowed } else { Status::ExceedsCapacity };
        let figures = Figures { cost, ..Figures::default() };
        Self::new(RawDecision::new(status, 0, 0, 0), Details::Figures(figures))
    }

    /// Returns whether the request may proceed.
    #[inline]
    pub fn is_allowed(&self) -> bool {
        self.status == Status::Allowed
    }

    /// Returns whether the request costs more than the limit ever grants at once. Such a request is
    /// never allowed, however long it waits.
    #[inline]
    pub fn exceeds_capacity(&self) -> bool {
        self.status == Status::ExceedsCapacity
    }

    /// Returns the cost of the request, in tokens.
    pub fn cost(&self) -> u32 {
        match &self.details {
            Details::Bucket(level) | Details::Queue(level) => level.cost(),
            Details::Sliding(estimate) => estimate.cost(),
            Details::Figures(figures) => figures.cost,
        }
    }

    /// Returns the index of the limit that decided, if the limiter has several: the position in
    /// [`AllOf`](crate::AllOf), or the tier of [`Tiers`](crate::Tiers).
    pub fn limit_index(&self) -> usize {
        usize::from(self.limit_index)
    }

    /// Returns how many tokens the limit grants at once: the burst, or the requests of one window.
    pub fn limit(&self) -> u32 {
        match &self.details {
            Details::Bucket(level) | Details::Queue(level) => level.limit(),
            Details::Sliding(estimate) => estimate.limit(),
            Details::Figures(figures) => figures.limit,
        }
    }

    /// Returns how many more requests of cost 1 would be allowed now.
    pub fn remaining(&self) -> u32 {
        match &self.details {
            Details::Bucket(level) | Details::Queue(level) => level.remaining(),
            Details::Sliding(estimate) => estimate.remaining(),
            Details::Figures(figures) => figures.remaining,
        }
    }

    /// Returns how long to wait before retrying, or `None` if the request was allowed or can never
    /// be.
    ///
    /// The time is exact: if nobody else uses the limiter, the same request is allowed after this
    /// time and denied one nanosecond earlier. For the HTTP header `Retry-After`, round up to whole
    /// seconds, or let [`HeaderStyle`](crate::http::HeaderStyle) write it.
    pub fn retry_after(&self) -> Option<Duration> {
        if !matches!(self.status, Status::Denied | Status::ClockBehind) {
            return None;
        }
        Some(match &self.details {
            Details::Bucket(level) | Details::Queue(level) => level.retry_after(),
            Details::Sliding(estimate) => Duration::from_nanos(estimate.retry_after()),
            Details::Figures(figures) => Duration::from_nanos(figures.retry_after),
        })
    }

    /// Returns how long to delay a request that was allowed. It is zero except for a
    /// [`LeakyBucket`](crate::LeakyBucket) with a queue.
    pub fn delay(&self) -> Duration {
        match &self.details {
            Details::Queue(level) if self.is_allowed() => level.delay(),
            _ => Duration::ZERO,
        }
    }

    /// Returns when the whole limit is available again if no more requests arrive.
    pub fn reset_after(&self) -> Duration {
        match &self.details {
            Details::Bucket(level) | Details::Queue(level) => level.reset_after(),
            Details::Sliding(estimate) => Duration::from_nanos(estimate.reset_after()),
            Details::Figures(figures) => Duration::from_nanos(figures.reset_after),
        }
    }

    /// Returns whether this decision restricts a client more than `other` does.
    ///
    /// If several limits apply to one request, the strictest decision is the answer: a denial
    /// before an allowance, then the longest wait, then the fewest remaining tokens.
    pub fn is_stricter_than(&self, other: &Self) -> bool {
        let rank = |decision: &Self| {
            let denial =
                (!decision.is_allowed(), decision.exceeds_capacity(), decision.retry_after());
            (denial, decision.delay(), Reverse(decision.remaining()), decision.reset_after())
        };
        rank(self) > rank(other)
    }

    /// Converts the decision into a `Result`, for use with `?`.
    ///
    /// # Errors
    ///
    /// Returns [`Denied`] if the request is not allowed.
    #[inline]
    pub fn into_result(self) -> Result<Self, Denied> {
        if self.is_allowed() { Ok(self) } else { Err(Denied { decision: self }) }
    }

    /// Returns the same decision, made by the limit at `index` of several.
    #[cfg(feature = "std")]
    pub(crate) fn with_limit_index(self, index: u16) -> Self {
        Self { limit_index: index, ..self }
    }

    /// Returns the stricter of two decisions, or the first if they are equally strict.
    #[cfg(feature = "std")]
    pub(crate) fn stricter(self, other: Self) -> Self {
        if other.is_stricter_than(&self) { other } else { self }
    }

    /// Returns the strictest of several decisions, with its position as the limit's index.
    #[cfg(feature = "std")]
    pub(crate) fn strictest(decisions: impl Iterator<Item = Self>) -> Self {
        let each = decisions.enumerate().map(|(index, one)| one.with_limit_index(index as u16));
        each.reduce(Self::stricter).unwrap_or_else(|| Self::unlimited(0))
    }

    #[inline]
    pub(crate) fn is_clock_behind(&self) -> bool {
        self.status == Status::ClockBehind
    }
}

/// The error for a request that a limiter denied.
#[derive(Clone, Copy, Debug, Error)]
pub struct Denied {
    decision: Decision,
}

impl Denied {
    /// Returns how long to wait before retrying, or `None` if the request can never be allowed.
    pub fn retry_after(&self) -> Option<Duration> {
        self.decision.retry_after()
    }

    /// Returns the decision with all its figures.
    pub fn decision(&self) -> Decision {
        self.decision
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cost, limit) = (self.decision.cost(), self.decision.limit());
        if self.decision.exceeds_capacity() {
            return write!(f, "rate limited: cost {cost} exceeds the limit of {limit}");
        }
        let (left, hint) = (self.decision.remaining(), RetryHint(self.retry_after()));
        write!(f, "rate limited: cost {cost}, {left} of {limit} left{hint}")
    }
}
