use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::health::Health;

/// A change that a balancer reports to its [observer](crate::BalancerBuilder::observer).
///
/// Calls are not events. Read their number from [`Balancer::backends`](crate::Balancer::backends).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BalancerEvent {
    /// Health checks changed the health of a backend.
    #[non_exhaustive]
    HealthChanged {
        /// The id of the backend.
        id: Arc<str>,
        /// The new health.
        health: Health,
    },
    /// Outlier detection ejected a backend, because its calls failed while those of another one succeeded.
    #[non_exhaustive]
    Ejected {
        /// The id of the backend.
        id: Arc<str>,
        /// The time until the first probe. The ejection lasts until a probe succeeds.
        duration: Duration,
    },
    /// The ejection of a backend ended, because a probe succeeded or the other backends do no better.
    #[non_exhaustive]
    Returned {
        /// The id of the backend.
        id: Arc<str>,
    },
    /// The balancer entered or left panic mode, in which it ignores health. See
    /// [`panic_below`](crate::BalancerBuilder::panic_below).
    #[non_exhaustive]
    PanicChanged {
        /// Whether health is ignored now.
        panicking: bool,
    },
}

impl fmt::Display for BalancerEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HealthChanged { id, health } => write!(f, "`{id}` is {health}"),
            Self::Ejected { id, duration } => {
                write!(
                    f,
                    "`{id}` is ejected; first probe in {}",
                    voussoir_core::duration::text(*duration)
                )
            }
            Self::Returned { id } => write!(f, "`{id}` returned from its ejection"),
            Self::PanicChanged { panicking: true } => {
                f.write_str("too few backends are healthy, so unhealthy ones get calls, too")
            }
            Self::PanicChanged { panicking: false } => {
                f.write_str("only healthy backends get calls again")
            }
        }
    }
}
