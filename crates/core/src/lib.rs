//! The types that all voussoir crates share: time, durations as text, outcomes of calls, timers, and
//! configuration errors.
//!
//! You rarely need this crate itself. The umbrella re-exports everything here as `voussoir::time`,
//! `voussoir::duration`, and `voussoir::Outcome`, and each crate re-exports the types that it uses.
//!
//! ```
//! use std::time::Duration;
//! use voussoir_core::{ManualClock, duration};
//!
//! // Tests move the time by hand.
//! let clock = ManualClock::new();
//! let start = clock.now();
//! clock.advance(duration::parse("1m30s")?);
//! assert_eq!(clock.now().saturating_duration_since(start), Duration::from_secs(90));
//! # Ok::<(), duration::DurationError>(())
//! ```
//!
//! # Which type?
//!
//! | Type | Purpose |
//! |---|---|
//! | [`Clock`] | tells the time and waits, on any runtime |
//! | [`ManualClock`] | a clock that tests move by hand |
//! | [`SystemClock`], [`WallClock`], `QuantaClock` | clocks as type parameters; every `clock` option also takes a [`Clock`] |
//! | [`Nanos`] | a point in time in one `u64` |
//! | [`duration`] | reads and writes durations such as `"1m30s"`, also for serde |
//! | [`Outcome`] | tells a breaker, bulkhead, or load balancer how a call ended |
//! | [`Sleep`], `TokioSleep` | the timer that functions use to wait, on any runtime |
//! | [`Random`] | random numbers with a seed, for jitter and sampling |
//! | [`ConfigError`] | the error of every `build()` method |
//!
//! # What it does not do
//!
//! This crate does no I/O. A [`Clock`] that waits without tokio starts one timer thread for the process.
//! Without the feature `std`, the crate needs only `alloc`, but has no clocks.

#![deny(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![no_std]
#![warn(clippy::alloc_instead_of_core, clippy::std_instead_of_alloc, clippy::std_instead_of_core)]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

#[cfg(feature = "std")]
mod blocking;
#[cfg(feature = "std")]
mod clock;
mod config_error;
pub mod duration;
mod failure_window;
#[cfg(feature = "std")]
mod lock;
#[cfg(feature = "std")]
mod map;
mod nanos;
#[cfg(target_has_atomic = "ptr")]
mod observer;
mod outcome;
mod prefetch;
mod random;
mod retry_hint;
mod serde_as_text;
mod sleep;
#[cfg(feature = "std")]
mod sync;
mod typed_clock;
#[cfg(feature = "std")]
mod wait_queue;

#[cfg(feature = "std")]
pub use clock::{Clock, manual::ManualClock};
pub use config_error::ConfigError;
pub use nanos::Nanos;
pub use outcome::Outcome;
pub use random::Random;
pub use sleep::Sleep;
#[cfg(feature = "tokio")]
pub use sleep::TokioSleep;
#[cfg(feature = "quanta")]
pub use typed_clock::quanta::QuantaClock;
pub use typed_clock::{SystemClock, WallClock};

/// Building blocks that several voussoir crates share. They are not part of the public API and may
/// change in any release.
#[doc(hidden)]
pub mod internal {
    #[cfg(target_has_atomic = "ptr")]
    pub use crate::observer::Observer;
    #[cfg(feature = "std")]
    pub use crate::{
        blocking::{block_on, sleep_blocking},
        lock::{Lock, RawLock},
        map::{Full, ShardedMap, SweepStats},
        outcome::timeout::timeout,
        wait_queue::{QueueOrder, Visit, WaitQueue, Waiter, Waiters, thread_waker},
    };
    pub use crate::{
        failure_window::{CallCounts, FailureWindow},
        outcome::successes::RecentSuccesses,
        prefetch::prefetch,
        retry_hint::RetryHint,
        typed_clock::ReadClock,
    };
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
