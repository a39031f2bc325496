use alloc::sync::Arc;
use core::iter;
use core::sync::atomic::{AtomicU64, Ordering};
#[cfg(feature = "http")]
use core::time::Duration;
use std::hash::RandomState;

use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, Nanos, WallClock};

use super::stored_limit::{StoredLimit, StoredState};
use crate::algorithm::LimitAlgorithm;
use crate::decision::Decision;
use crate::keyed_limiter::KeyedLimiter;
use crate::limit::{Limit, LimitState};

/// The behavior of a [`SharedLimiter`](super::SharedLimiter) while its store does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum WhenDown {
    /// Allows all requests.
    Allow,
    /// Denies all requests.
    Deny,
    /// Limits requests in this process, starting with the last state that it saw of each key.
    Local {
        /// The number of processes that share the limit. Each of them allows its part, but at least
        /// one request at a time.
        nodes: u32,
    },
}

/// A clock of any type.
pub(super) type AnyClock = Arc<dyn ReadClock + Send + Sync>;

/// The time of the store, estimated between its answers. The estimate is never behind.
#[derive(Clone)]
pub(super) struct StoreClock {
    local: AnyClock,
    /// The difference to the local clock, with wraparound.
    ahead: Arc<AtomicU64>,
}

impl StoreClock {
    pub(super) fn new(local: AnyClock) -> Self {
        let ahead = WallClock.now().as_nanos().wrapping_sub(local.now().as_nanos());
        Self { local, ahead: Arc::new(ahead.into()) }
    }

    pub(super) fn local_now(&self) -> Nanos {
        self.local.now()
    }

    /// Learns the time of the store from the answer to a question that was sent at `sent`, on the
    /// local clock.
    pub(super) fn learn(&self, sent: Nanos, now: Nanos) {
        self.ahead.store(now.as_nanos().wrapping_sub(sent.as_nanos()), Ordering::Relaxed);
    }
}

impl ReadClock for StoreClock {
    fn now(&self) -> Nanos {
        let ahead = self.ahead.load(Ordering::Relaxed);
        Nanos::from_nanos(self.local.now().as_nanos().wrapping_add(ahead))
    }
}

/// The states of a limit that this process remembers.
pub(super) struct LocalLimit {
    limit: StoredLimit,
    /// The last state that the store sent of each key.
    states: States,
    /// The same for [`WhenDown::Local`], and what this process has counted since then.
    fallback: Option<States>,
    when_down: WhenDown,
}

type States = KeyedLimiter<u64, Limit, RandomState, StoreClock>;

impl LocalLimit {
    pub(super) fn new(
        limit: StoredLimit,
        when_down: WhenDown,
        max_keys: usize,
        clock: &StoreClock,
    ) -> Result<Self, ConfigError> {
        if when_down == (WhenDown::Local { nodes: 0 }) {
            return Err(ConfigError::new("nodes", 0, "1 or more"));
        }
        let states =
            || KeyedLimiter::builder(limit.limit()).max_keys(max_keys).clock(clock.clone()).build();
        let is_local = matches!(when_down, WhenDown::Local { .. });
        let fallback = is_local.then(states).transpose()?;
        Ok(Self { limit, states: states()?, fallback, when_down })
    }

    pub(super) fn limit(&self) -> StoredLimit {
        self.limit
    }

    /// Returns whether the limit allows or denies everything.
    pub(super) fn is_stateless(&self) -> bool {
        matches!(self.limit.limit(), Limit::Unlimited | Limit::Blocked)
    }

    /// Returns how many requests are allowed at once, and the time in which all of them are available
    /// again.
    #[cfg(feature = "http")]
    pub(super) fn quota(&self) -> (u32, Duration) {
        let limit = self.limit.limit();
        (limit.peek_at(Nanos::ZERO, &LimitState::default(), 0).limit(), limit.refill_time())
    }

    /// Decides with the last known state. If this denies the request, the store would, too.
    pub(super) fn remembered(&self, key: u64, n: u32) -> Decision {
        // Not `peek_n`, which answers for unknown keys with the state of others if there is no room.
        self.states.peek_known(&key, n)
    }

    /// Returns the decision on a request that was paid in advance.
    pub(super) fn prepaid_decision(&self, key: u64) -> Decision {
        self.states.peek_known(&key, 0)
    }

    /// Remembers a state that the store sent, if `is_valid` returns true while the key is locked.
    pub(super) fn remember(&self, key: u64, state: StoredState, is_valid: impl Fn() -> bool) {
        let state = self.limit.lower_bound(state);
        for states in iter::once(&self.states).chain(&self.fallback) {
            // If there is no room, later requests have to ask the store.
            let _ = states.try_update(&key, |_, known| {
                if is_valid() {
                    known.clone_from(&state);
                }
            });
        }
    }

    pub(super) fn forget(&self, key: u64) {
        for states in iter::once(&self.states).chain(&self.fallback) {
            states.remove(&key);
        }
    }

    /// Forgets which keys the store has denied.
    pub(super) fn forget_all(&self) {
        self.states.clear();
    }

    /// Decides on a request without the store. If `count` is true, also counts it.
    pub(super) fn decide_alone(&self, key: u64, n: u32, count: bool) -> Decision {
        let (limit, now) = (self.limit.limit(), self.states.clock().now());
        let new = LimitState::default();
        match self.when_down {
            WhenDown::Allow => limit.peek_at(now, &new, n),
            WhenDown::Deny => limit.peek_at(now, &limit.exhausted_at(now), n),
            WhenDown::Local { nodes } => {
                // Each process charges for all of them, so that together they stay within the limit.
                let capacity = limit.peek_at(now, &new, 0).limit();
                let share = n.saturating_mul(nodes).min(capacity);
                let decide = if count { KeyedLimiter::check_n } else { KeyedLimiter::peek_n };
                decide(self.fallback.as_ref().unwrap_or(&self.states), &key, share)
            }
        }
    }
}
