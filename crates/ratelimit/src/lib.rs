//! Rate limiting for services: five algorithms, separate limits for each client, exact retry times.
//!
//! ```
//! # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
//! use voussoir::ratelimit::{KeyedLimiter, TokenBucket};
//!
//! // Each client may send 10 requests per second, with bursts of up to 100.
//! let limiter = KeyedLimiter::<String>::builder(TokenBucket::per_second(10).burst(100)).build()?;
//!
//! let decision = limiter.check("203.0.113.7");
//! if decision.is_allowed() {
//!     println!("200 OK, {} requests left", decision.remaining());
//! } else if let Some(wait) = decision.retry_after() {
//!     println!("429 Too Many Requests, retry after {wait:?}");
//! }
//! # Ok::<(), voussoir_ratelimit::ConfigError>(())
//! ```
//!
//! Run `cargo add voussoir --features ratelimit`. To use only this crate, run
//! `cargo add voussoir-ratelimit` and import from `voussoir_ratelimit`.
//!
//! # Which algorithm?
//!
//! If you are not sure, use [`TokenBucket`].
//!
//! | You want | Use | Guarantee | Memory per key |
//! |---|---|---|---|
//! | an average rate with short bursts | [`TokenBucket`], `"100/min burst 20"` | at most burst + rate × t requests in any time t | 8 bytes |
//! | evenly spaced calls to a fragile service | [`LeakyBucket`], `"leaky 5/s queue 50"` | calls at least 1/rate apart; the decision says how long to delay each call | 8 bytes |
//! | a quota that resets at a fixed time | [`FixedWindow`], `"fixed 1000/day"` | at most n requests per window, but up to 2n around a reset | 8 bytes |
//! | about n requests in any minute | [`SlidingWindowCounter`], `"sliding 100/min"` | always fewer than 2n, at most 1.2n with random traffic | 8 bytes |
//! | exactly n requests in any minute | [`SlidingWindowLog`], `"log 100/min"` | at most n, and no request is denied too early | 48 bytes + 8 per request |
//!
//! This is what limits of 10 per second do with the same requests:
//!
#![doc = include_str!("../docs/five.svg")]
//!
//! # Which limiter?
//!
//! | You limit | Use |
//! |---|---|
//! | one thing, such as calls to a partner's API | [`Limiter`] |
//! | each user, address, or API key separately | [`KeyedLimiter`] |
//! | requests by method, path, or header, with rules from a configuration file | [`rules::RuleLimiter`] |
//!
//! # Common tasks
//!
//! | You want to | Use |
//! |---|---|
//! | charge more for an expensive request | [`KeyedLimiter::check_n`] |
//! | wait until a request is allowed instead of denying it | [`KeyedLimiter::until_ready`] |
//! | return tokens for a request that was not served | [`KeyedLimiter::refund`] |
//! | charge a cost that is known only afterwards | [`KeyedLimiter::force_consume`] |
//! | apply several limits at once, such as 10 per second and 1000 per hour | [`AllOf`] |
//! | give each customer the limit of their plan | [`Tiers`] |
//! | read a limit such as `"100/min burst 20"` from a configuration file | [`Limit`], [`KeyedLimiterConfig`] |
//! | find the address of a client behind proxies | [`client_key::ClientSource`] |
//! | send `RateLimit` and `Retry-After` headers | [`http::HeaderStyle`] |
//! | count decisions in your metrics | [`observe`] |
//!
//! # What it does not do
//!
//! * **Share limits between processes.** For that, you need a store such as Redis.
//! * **Verify keys.** If you limit by an API key that nobody has checked, a client gets a new limit
//!   with every key it invents. Authenticate first, or limit by address.
//! * **Keep its state after a restart.** To save and reload the state, use
//!   [`KeyedLimiter::snapshot`] and [`KeyedLimiter::restore`].
//!
//! # Limits
//!
//! Bursts range from 1 to 2^32 − 1 tokens, and periods from 1 ns to 10,000 days. A check takes
//! constant time and allocates only for a new key or a growing log. A full [`KeyedLimiter`] evicts
//! only keys that are not being limited, so a flood of new keys cannot reset an attacker's limit.
//!
//! # Defaults
//!
//! | Option | Default | Why |
//! |---|---|---|
//! | `burst` | the tokens of one period | `"100/min"` allows 100 requests at once, as most people expect |
//! | `max_keys` | 1,000,000 | bounds memory at 20 to 40 MB for small keys |
//! | `hasher` | the standard library's | clients choose the keys, so they must not be able to cause collisions |
//! | `clock` | [`SystemClock`] | it never goes backward |

#![forbid(unsafe_code)]
#![warn(clippy::alloc_instead_of_core, clippy::std_instead_of_alloc, clippy::std_instead_of_core)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![no_std]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

mod algorithm;
mod all_of;
pub mod client_key;
mod decision;
mod fixed_window;
mod gcra;
pub mod http;
mod keyed_limiter;
mod leaky_bucket;
mod limit;
mod limiter;
pub mod observe;
mod rate;
mod raw_decision;
mod reconfigure;
mod request_log;
pub mod rules;
#[cfg(feature = "std")]
pub mod shared;
mod shared_state;
mod sliding_window_counter;
mod sliding_window_log;
mod snapshot;
mod text;
mod tiers;
mod token_bucket;
mod waiting;
mod window_estimate;
mod windows;

pub use algorithm::LimitAlgorithm;
pub use decision::{Decision, Denied};
pub use fixed_window::FixedWindow;
pub use leaky_bucket::LeakyBucket;
pub use limit::{Limit, LimitError};
pub use limiter::{Limiter, LimiterBuilder};
pub use reconfigure::ReconfigureMode;
pub use sliding_window_counter::SlidingWindowCounter;
pub use snapshot::LimiterSnapshot;
pub use token_bucket::TokenBucket;
#[cfg(feature = "std")]
pub use {
    all_of::AllOf,
    keyed_limiter::KeyedLimiter,
    keyed_limiter::builder::{KeyedLimiterBuilder, KeyedLimiterConfig},
    sliding_window_log::SlidingWindowLog,
    tiers::{TierError, Tiers},
};

#[cfg(feature = "tokio")]
pub use voussoir_core::TokioSleep;
#[cfg(feature = "std")]
pub use voussoir_core::{Clock, ManualClock};
pub use voussoir_core::{ConfigError, Nanos, Sleep, SystemClock, WallClock};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
