//! Adapters that turn [`BreakerEvent`](crate::BreakerEvent)s into logs and metrics.
//!
//! Pass them to the `observer` method of a builder. They take a name, such as `"payments"`, which
//! becomes a field or a label. All policies of a registry share this name. Their own names never
//! become labels.
//!
//! | function | feature | result |
//! |---|---|---|
//! | `tracing` | `tracing` | events with the target `voussoir::breaker` |
//! | `metrics` | `metrics` | counters |

#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "tracing")]
mod tracing;

#[cfg(feature = "metrics")]
pub use self::metrics::metrics;
#[cfg(feature = "tracing")]
pub use self::tracing::tracing;
