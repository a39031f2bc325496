//! The reasons why a circuit breaker opens.

use std::fmt;
use std::time::Duration;

/// The rule that [opened](crate::BreakerEvent::StateChanged) a circuit breaker, and the numbers
/// that triggered it.
///
/// `Display` suits a log line, such as "20 calls without a success in 1.9 s; usual gap 50 ms".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenReason {
    /// The [default rule](crate::CircuitBreaker#states) found that successes were overdue.
    #[non_exhaustive]
    NoSuccess {
        /// The number of consecutive calls that failed, timed out, or were abandoned.
        calls: u32,
        /// The time from the end of the first of those calls to the end of the last.
        time: Duration,
        /// The usual time between two successes, or `None` if no call has ever succeeded.
        usual_gap: Option<Duration>,
    },
    /// [`consecutive_failures`](crate::CircuitBreakerBuilder::consecutive_failures) was reached.
    #[non_exhaustive]
    ConsecutiveFailures {
        /// The number of consecutive failures.
        failures: u32,
    },
    /// The [`failure_rate`](crate::CircuitBreakerBuilder::failure_rate) threshold was reached.
    #[non_exhaustive]
    FailureRate {
        /// The number of calls in the window.
        calls: u64,
        /// The number of calls in the window that failed.
        failures: u64,
    },
    /// A half-open breaker with a [threshold](crate::CircuitBreaker#thresholds) reopened because
    /// too many probes failed.
    #[non_exhaustive]
    FailedProbes {
        /// The number of probes that succeeded or failed.
        probes: u64,
        /// The number of probes that failed.
        failures: u64,
    },
}

impl fmt::Display for OpenReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NoSuccess { calls, time, usual_gap } => {
                write!(f, "{calls} calls without a success in {:.1} s; ", time.as_secs_f64())?;
                match usual_gap {
                    Some(gap) => write!(f, "usual gap {:.0} ms", 1e3 * gap.as_secs_f64()),
                    None => f.write_str("no success so far"),
                }
            }
            Self::ConsecutiveFailures { failures: 1 } => f.write_str("1 failure"),
            Self::ConsecutiveFailures { failures } => write!(f, "{failures} consecutive failures"),
            Self::FailureRate { calls, failures } => {
                write!(f, "{failures} of {calls} calls failed")
            }
            Self::FailedProbes { probes, failures } => {
                write!(f, "{failures} of {probes} probes failed")
            }
        }
    }
}
