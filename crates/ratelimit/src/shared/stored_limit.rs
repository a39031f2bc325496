use core::time::Duration;

use voussoir_core::{ConfigError, Nanos, duration};

use crate::algorithm::LimitAlgorithm;
use crate::decision::Decision;
use crate::limit::{Limit, LimitState};

/// A limit whose states can be kept in a store.
///
/// A store counts time in microseconds, so periods must be whole microseconds, and at least one
/// millisecond. Anchored windows are not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredLimit {
    limit: Limit,
}

/// The state of one key under a [`StoredLimit`]. The default value is the state of a new key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredState(LimitState);

/// The numbers with which a script decides like the algorithms of this crate. Times are in
/// microseconds.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptConstants {
    /// `per_micro` is the number of ticks per microsecond, in units of 2^-64.
    Bucket {
        per_micro: u128,
        per_token: u64,
        capacity: u64,
        depth: u64,
    },
    FixedWindow {
        length: u64,
        offset: u64,
        limit: u32,
        burst: u32,
        count_bits: u32,
    },
    SlidingWindowCounter {
        length: u64,
        limit: u32,
        count_bits: u32,
    },
    SlidingWindowLog {
        period: u64,
        limit: u32,
    },
    /// The limit allows or denies everything.
    Stateless,
}

/// The figures of a log elsewhere that a decision needs.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub struct RequestsInLog {
    /// The times of the oldest request that counts, and of the newest.
    pub oldest: Nanos,
    pub newest: Nanos,
    /// The cost of all requests that count.
    pub cost: u32,
    /// The request with which at least `freed` of the cost will have expired.
    pub free_at: Nanos,
    pub freed: u32,
}

const MIN_PERIOD: Duration = Duration::from_millis(1);

impl StoredLimit {
    /// Creates the limit.
    ///
    /// # Errors
    ///
    /// Returns the option that is invalid or not supported.
    pub fn new(limit: impl Into<Limit>) -> Result<Self, ConfigError> {
        let limit = limit.into();
        limit.validate()?;
        let period = match limit {
            Limit::TokenBucket(bucket) => bucket.period(),
            Limit::LeakyBucket(bucket) => bucket.period(),
            Limit::FixedWindow(window) if !window.is_anchored() => {
                let phase = Duration::from_nanos(window.phase());
                whole_micros("start", phase)?;
                window.period()
            }
            Limit::SlidingWindowCounter(counter) => counter.period(),
            Limit::SlidingWindowLog(log) if log.is_exact() => log.period(),
            Limit::SlidingWindowLog(log) => {
                return Err(ConfigError::new("limit", log.limit(), "a smaller limit or period"));
            }
            Limit::Unlimited | Limit::Blocked => MIN_PERIOD,
            Limit::FixedWindow(_) => {
                let allowed = "another algorithm, because stores do not support this one";
                return Err(ConfigError::new("limit", limit, allowed));
            }
        };
        if period < MIN_PERIOD {
            return Err(ConfigError::new("period", duration::text(period), "1ms or more"));
        }
        whole_micros("period", period)?;
        Ok(Self { limit })
    }

    /// Returns the limit.
    pub fn limit(&self) -> Limit {
        self.limit
    }

    /// Returns how long a store must keep a state after it was written. Later, the key counts as new.
    pub fn lifetime(&self) -> Duration {
        let windows = if matches!(self.limit, Limit::SlidingWindowCounter(_)) { 2 } else { 1 };
        self.limit.refill_time().saturating_mul(windows)
    }

    /// Decides on a request of this cost without counting it.
    pub fn peek_at(&self, now: Nanos, state: &StoredState, cost: u32) -> Decision {
        self.limit.peek_at(now, &state.0, cost)
    }

    /// Decides on a request of this cost, and counts it if it is allowed.
    pub fn check_at(&self, now: Nanos, state: &mut StoredState, cost: u32) -> Decision {
        self.limit.check_at(now, &mut state.0, cost)
    }

    /// Repairs a state that denied a request only because the clock of the store was set back. The
    /// key then counts as exhausted.
    pub(super) fn recover_clock_at(&self, now: Nanos, state: &mut StoredState) {
        self.limit.recover_clock_at(now, &mut state.0);
    }

    /// Creates the state of a log that makes the same decision as the log that is kept elsewhere.
    #[doc(hidden)]
    pub fn state_of_log(&self, requests: RequestsInLog) -> StoredState {
        match self.limit {
            Limit::SlidingWindowLog(log) => {
                StoredState(LimitState::Log(log.log_of(requests).into()))
            }
            _ => StoredState::default(),
        }
    }

    /// Returns a state that never denies a request that the store would allow.
    pub(super) fn lower_bound(&self, state: StoredState) -> LimitState {
        match (self.limit, state.0) {
            (Limit::SlidingWindowLog(limit), LimitState::Log(log)) => {
                LimitState::Log(limit.with_all_at_oldest(&log).into())
            }
            (_, state) => state,
        }
    }

    #[doc(hidden)]
    pub fn script_constants(&self) -> ScriptConstants {
        match self.limit {
            Limit::TokenBucket(bucket) => bucket.script_constants(),
            Limit::LeakyBucket(bucket) => bucket.script_constants(),
            Limit::FixedWindow(window) => window.script_constants(),
            Limit::SlidingWindowCounter(counter) => counter.script_constants(),
            Limit::SlidingWindowLog(log) => ScriptConstants::SlidingWindowLog {
                period: micros(log.period()),
                limit: log.limit(),
            },
            _ => ScriptConstants::Stateless,
        }
    }
}

impl StoredState {
    /// Creates a state from the word in which a store keeps it. Logs need more than a word.
    pub fn from_word(word: u64) -> Self {
        Self(LimitState::Word(word))
    }

    /// Returns the word in which a store can keep the state, or `None` for a log.
    pub fn to_word(&self) -> Option<u64> {
        match self.0 {
            LimitState::Word(word) => Some(word),
            LimitState::Log(_) => None,
        }
    }
}

/// Returns a duration in microseconds.
pub(crate) fn micros(time: Duration) -> u64 {
    Nanos::from_duration(time).as_nanos() / 1000
}

fn whole_micros(option: &'static str, time: Duration) -> Result<(), ConfigError> {
    if time.subsec_nanos().is_multiple_of(1000) {
        return Ok(());
    }
    Err(ConfigError::new(option, duration::text(time), "whole microseconds"))
}
