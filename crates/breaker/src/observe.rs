//! Ready-made observers that turn [`BreakerEvent`](crate::BreakerEvent)s into logs and metrics.
//!
//! Pass them to a builder's `observer` method, with a name for the logs or labels.
//!
//! | For a policy, a breaker, or a bulkhead | For a [registry](crate::PolicyRegistryBuilder::observer) | Needs | Records |
//! |---|---|---|---|
//! | `tracing` | `tracing_by_name` | the `tracing` feature | log events with the target `voussoir::breaker` |
//! | `metrics` | `metrics_by_name` | the `metrics` feature | counters, breaker states, and call latencies |

#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "tracing")]
mod tracing;

#[cfg(feature = "metrics")]
pub use self::metrics::{metrics, metrics_by_name};
#[cfg(feature = "tracing")]
pub use self::tracing::{tracing, tracing_by_name};
