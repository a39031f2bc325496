//! The state and the counts of a circuit breaker, for operators.

use std::fmt;
use std::time::Duration;

/// The state of a [`CircuitBreaker`](crate::CircuitBreaker).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum BreakerState {
    /// All calls pass.
    Closed,
    /// All calls are rejected until the open time has passed.
    Open,
    /// A few probes test whether the service is back.
    HalfOpen,
    /// All calls are rejected until you call [`reset`](crate::CircuitBreaker::reset).
    Isolated,
}

impl BreakerState {
    /// Returns the name for logs and labels, such as `half_open`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Open => "open",
            Self::HalfOpen => "half_open",
            Self::Isolated => "isolated",
        }
    }
}

impl fmt::Display for BreakerState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// The state and the counts of a circuit breaker. To count rejected calls, use an observer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[non_exhaustive]
pub struct BreakerStats {
    /// The current state.
    pub state: BreakerState,
    /// The number of calls in the window, for
    /// [`failure_rate`](crate::CircuitBreakerBuilder::failure_rate). Canceled calls do not count.
    /// The window starts again when the breaker closes.
    pub calls: u64,
    /// The number of failed calls among them.
    pub failures: u64,
    /// The number of consecutive calls that failed, timed out, or were canceled, for the [default
    /// rule](crate::CircuitBreaker#states). It starts again with the first probe after each open
    /// time.
    pub calls_without_success: u32,
    /// The time since the first of these calls ended, or zero if there is none.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub time_without_success: Duration,
    /// The usual time between two successes, or `None` if no call has ever succeeded. Successes are
    /// overdue after six such gaps, and at least 1 s.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration::optional"))]
    pub usual_gap: Option<Duration>,
}
