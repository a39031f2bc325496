//! The decisions that a limiter makes without Redis, and the local count that is ready for them.

use std::time::Duration;

use voussoir_ratelimit::internal::Operation;
use voussoir_ratelimit::{Decision, Limit};

use super::{SharedLimiter, Target};
use crate::error::RedisError;

/// What a [`SharedLimiter`] does while Redis is down or slow: fail open or closed, or count
/// locally.
///
/// The fallback does not apply to a [flood for one key](crate::Redis#overload).
/// [`Redis::stats`](crate::Redis::stats) counts its decisions, and [`Decision::is_fallback`] marks
/// them. The [reservations](crate::SharedReservation#if-redis-fails) that it grants count in Redis
/// afterward, but its plain checks do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
#[doc(alias = "fail open", alias = "fail closed", alias = "fallback")]
pub enum WhenDown {
    /// Fails open: allows all requests.
    Allow,
    /// Fails closed: denies all requests, and asks clients to retry after a second. Every key
    /// appears to have no tokens left, so [`Decision::is_unavailable`] marks these decisions, and
    /// `RateLimitLayer` answers with status 503.
    Deny,
    /// Counts requests in this process's memory, starting from the count that it last saw in Redis.
    /// This is the default, with one node.
    Local {
        /// The number of processes, each of which allows an equal share of the limit, but at least
        /// a burst of one request.
        nodes: u32,
    },
}

impl Default for WhenDown {
    fn default() -> Self {
        Self::Local { nodes: 1 }
    }
}

impl WhenDown {
    /// Returns how many tokens the local fallback limiter counts for `n` that Redis has not seen.
    /// Multiplying by the number of processes limits each process to its share of the limit.
    pub(super) fn weigh(self, n: u32) -> u32 {
        if let Self::Local { nodes } = self { n.saturating_mul(nodes) } else { n }
    }
}

impl SharedLimiter {
    /// Returns how many more tokens the key has in the local fallback limiter than Redis reported
    /// in `decision`, or `None` if the fallback does not count. The caller takes these tokens.
    /// Without that, every process would give the key a fresh burst when Redis goes down.
    pub(super) fn local_surplus(&self, target: &Target<'_>, decision: Decision) -> Option<u32> {
        let WhenDown::Local { .. } = target.config.when_down else { return None };
        let (local, plan) = self.0.local.apply(&target.key, Operation::Peek, 0);

        // A local count that is too high corrects itself within one period, but a month is too long
        // to wait. If our clock is a moment ahead of Redis's, for example, the local count begins
        // the new month with all the usage of the old one.
        let shortfall = decision.remaining().saturating_sub(local.remaining());
        if shortfall > 0 && matches!(plan.limits()[local.limit_index()], Limit::CalendarMonth(_)) {
            self.0.local.refund(&target.key, shortfall);
        }

        Some(local.remaining().saturating_sub(decision.remaining()))
    }

    /// Decides on a request whose call to Redis has failed with `error`.
    pub(super) fn decide_alone(
        &self,
        target: &Target<'_>,
        operation: Operation,
        n: u32,
        error: &RedisError,
    ) -> Decision {
        // Redis is up, but too many of our own calls are queued. Deny instead of using the
        // fallback, or a client could get around the shared limit by flooding us.
        if let RedisError::Overloaded { .. } = error {
            return target.refuse(operation, n);
        }

        let Target { key, config, .. } = target;
        self.0.redis.count_fallback();

        let decision = match config.when_down {
            WhenDown::Local { .. } => self.0.local.apply(key, operation, target.local_cost(n)).0,
            WhenDown::Deny => target.refuse(operation, n).into_unavailable(),
            WhenDown::Allow => Decision::strictest(target.stored().uncounted(n)),
        };
        decision.into_fallback()
    }
}

impl Target<'_> {
    /// Denies a request on which Redis has not decided, unless it costs nothing.
    fn refuse(&self, operation: Operation, n: u32) -> Decision {
        const WAIT: Duration = Duration::from_secs(1);
        let capacity = self.stored().plan.limits()[0].capacity();

        match (operation, n) {
            // This is a question about the key's usage, which we do not know.
            (Operation::Peek, 0) => Decision::deny(capacity, n, 0, WAIT, WAIT).into_fallback(),
            (_, 0) => Decision::allow(capacity, n, 0, WAIT, Duration::ZERO),
            _ => Decision::deny(capacity, n, 0, WAIT, WAIT),
        }
    }

    /// Returns what a request of cost `n` costs in the local fallback limiter.
    pub(super) fn local_cost(&self, n: u32) -> u32 {
        let WhenDown::Local { .. } = self.config.when_down else { return 0 };
        self.config.when_down.weigh(n).min(self.stored().capacity())
    }
}
