//! Adapters that turn [`BreakerEvent`](crate::BreakerEvent)s into logs and metrics.
//!
//! Pass them to the `observer` method of a builder. They take a name, such as `"payments"`, which
//! becomes a field or a label.
//!
//! | For a policy, a breaker, or a bulkhead | For a [registry](crate::PolicyRegistryBuilder::observer) | Feature | Result |
//! |---|---|---|---|
//! | `tracing` | `tracing_by_name` | `tracing` | events with the target `voussoir::breaker` |
//! | `metrics` | `metrics_by_name` | `metrics` | counters, the state of breakers, and the latency of calls |

#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "tracing")]
mod tracing;

#[cfg(feature = "metrics")]
pub use self::metrics::{metrics, metrics_by_name};
#[cfg(feature = "tracing")]
pub use self::tracing::{tracing, tracing_by_name};
