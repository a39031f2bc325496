//! Circuit breakers, bulkheads, retries, timeouts, and other protection against callees that fail.
//!
//! ```
//! # mod voussoir { pub use voussoir_breaker as breaker; }
//! use voussoir::breaker::{BreakerError, CircuitBreaker}; // or voussoir_breaker::{…}
//!
//! // Refuses calls for 30 seconds once half of the last 60 failed.
//! let breaker = CircuitBreaker::builder().failure_rate(0.5).window(60).build()?;
//!
//! match breaker.call(|| "42".parse::<u32>()) {
//!     Ok(answer) => println!("answer: {answer}"),
//!     Err(BreakerError::Open(open)) => println!("retry after {:?}", open.retry_after()),
//!     Err(BreakerError::Inner(error)) => println!("failed: {error}"),
//! }
//! # Ok::<(), voussoir::breaker::ConfigError>(())
//! ```
//!
//! Run `cargo add voussoir --features breaker`, or add only this crate with
//! `cargo add voussoir-breaker`.
//!
#![doc = include_str!("../docs/states.svg")]
//!
#![doc = include_str!("../docs/guide.md")]
#![forbid(unsafe_code)]
#![warn(clippy::alloc_instead_of_core, clippy::std_instead_of_alloc, clippy::std_instead_of_core)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![no_std]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

#[cfg(not(target_has_atomic = "64"))]
compile_error!("voussoir-breaker needs 64-bit atomics");

mod backoff;
mod blocking;
mod breaker;
#[cfg(feature = "std")]
mod bulkhead;
mod deadline;
mod error;
mod event;
mod faults;
mod hedge;
pub mod observe;
#[cfg(feature = "serde")]
mod optional_duration;
mod permit;
#[cfg(feature = "std")]
mod policy;
mod random;
mod retry;
mod retry_budget;
mod slots;
mod sync;
mod timeout;

pub use self::backoff::Backoff;
pub use self::backoff::text::BackoffError;
pub use self::breaker::CircuitBreaker;
pub use self::breaker::builder::CircuitBreakerBuilder;
pub use self::breaker::config::BreakerConfig;
pub use self::breaker::error::{BreakerError, CircuitOpen};
#[cfg(feature = "std")]
pub use self::breaker::registry::{BreakerRegistry, RegistryFull};
pub use self::breaker::state::BreakerState;
pub use self::breaker::stats::BreakerStats;
pub use self::breaker::window::Window;
#[cfg(feature = "std")]
pub use self::bulkhead::Bulkhead;
#[cfg(feature = "std")]
pub use self::bulkhead::builder::{BulkheadBuilder, BulkheadConfig};
#[cfg(feature = "std")]
pub use self::bulkhead::error::BulkheadError;
pub use self::deadline::{Deadline, DeadlineExceeded};
pub use self::error::{AttemptError, CallError, ErrorClass, StopReason};
pub use self::event::BreakerEvent;
pub use self::faults::{Faults, FaultsConfig};
pub use self::hedge::Hedge;
pub use self::hedge::builder::{HedgeBuilder, HedgeConfig};
pub use self::permit::{OwnedPermit, Permit};
#[cfg(feature = "std")]
pub use self::policy::Policy;
#[cfg(feature = "std")]
pub use self::policy::builder::{PolicyBuilder, PolicyConfig};
pub use self::retry::Retry;
pub use self::retry::attempts::Attempt;
pub use self::retry::builder::RetryBuilder;
pub use self::retry::config::RetryConfig;
pub use self::retry_budget::RetryBudget;
pub use self::retry_budget::builder::{RetryBudgetBuilder, RetryBudgetConfig};
pub use self::timeout::{Timeout, TimeoutError};
#[cfg(feature = "tokio")]
pub use voussoir_core::TokioSleep;
#[cfg(feature = "std")]
pub use voussoir_core::{Clock, ManualClock};
pub use voussoir_core::{ConfigError, Nanos, Outcome, Random, Sleep, SystemClock};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
