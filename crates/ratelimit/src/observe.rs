//! Events of limiters, and ready-made observers for `tracing` and `metrics`.
//!
//! Every limiter accepts an observer: a closure that it calls after each decision. You can add several.
//!
//! ```
//! # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
//! use std::sync::Arc;
//! use std::sync::atomic::{AtomicU64, Ordering};
//! use voussoir::ratelimit::observe::LimiterEvent;
//! use voussoir::ratelimit::{Limiter, TokenBucket};
//!
//! let denied = Arc::new(AtomicU64::new(0));
//! let counter = denied.clone();
//! let limiter = Limiter::builder(TokenBucket::per_hour(1))
//!     .observer(move |event: &LimiterEvent<'_>| {
//!         counter.fetch_add(u64::from(!event.is_allowed()), Ordering::Relaxed);
//!     })
//!     .build()?;
//! for _ in 0..3 {
//!     let _ = limiter.check();
//! }
//! assert_eq!(denied.load(Ordering::Relaxed), 2);
//! # Ok::<(), voussoir_ratelimit::ConfigError>(())
//! ```
//!
//! | Function | Feature | Effect |
//! |---|---|---|
//! | `observe::tracing(name)` | `tracing` | writes an event for each decision, at level TRACE if allowed and DEBUG if denied |
//! | `observe::metrics(name)` | `metrics` | counts decisions in `ratelimit_decisions_total`, by limiter, rule, and outcome |
//!
//! Events never contain the key of a request. A key is a user, an address, or a token: it does not
//! belong in logs, and as a label it would create one time series per client.
//!
//! The observer runs on the thread of the request, so it should be fast and must not block. If it
//! panics, the decision still reaches the caller.

mod event;
#[cfg(feature = "metrics")]
mod metrics;
#[cfg(feature = "tracing")]
mod tracing;

pub use event::LimiterEvent;
pub(crate) use event::{Observer, notify_decision};
#[cfg(feature = "metrics")]
pub use metrics::metrics;
#[cfg(feature = "tracing")]
pub use tracing::tracing;
