//! The state and the counts of a circuit breaker, for operators.

use std::fmt;

/// The state of a [`CircuitBreaker`](crate::CircuitBreaker).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize), serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum BreakerState {
    /// All calls pass.
    Closed,
    /// All calls are rejected. The first call after the open time ends this state.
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
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct BreakerStats {
    /// The current state.
    pub state: BreakerState,
    /// The number of calls in the window. The window starts again when the breaker closes.
    pub calls: u64,
    /// The number of failed calls among them.
    pub failures: u64,
}
