//! Load balancing: picks a backend for each call, follows the health of the backends, and drains them
//! without losing calls.
//!
//! ```
//! # mod voussoir { pub use voussoir_balance as balance; }
//! use voussoir::balance::{Algorithm, Backend, Balancer}; // or voussoir_balance::…
//!
//! let balancer = Balancer::builder(Algorithm::LeastConnections)
//!     .backend(Backend::new("a", "10.0.0.1:80"))
//!     .backend(Backend::new("b", "10.0.0.2:80"))
//!     .build()?;
//!
//! let pick = balancer.pick()?;
//! println!("calling {}", pick.value());
//! pick.success(); // or failure(), if the call failed
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Run `cargo add voussoir --features balance`, or add only this crate with
//! `cargo add voussoir-balance`.
//!
//! # Which algorithm?
//!
//! If you are not sure, use [`LeastConnections`](Algorithm::LeastConnections).
//!
//! | Your calls | Use | Why |
//! |---|---|---|
//! | differ in duration, or the backends differ in speed | [`LeastConnections`](Algorithm::LeastConnections), [`WeightedLeastConnections`](Algorithm::WeightedLeastConnections) | a slow backend finishes fewer calls, so it gets fewer |
//! | go to hundreds of backends, or come from many balancers | [`PowerOfTwo`](Algorithm::PowerOfTwo) | almost as even, without looking at every backend, and independent balancers do not all choose the same one |
//! | meet backends that are slow at times | [`PeakEwma`](Algorithm::PeakEwma), [`LeastResponseTime`](Algorithm::LeastResponseTime) | these notice a slow response before calls pile up |
//! | all take about the same time | [`RoundRobin`](Algorithm::RoundRobin), [`WeightedRoundRobin`](Algorithm::WeightedRoundRobin) | the shares are exact |
//! | come from many short-lived processes | [`Random`](Algorithm::Random), [`WeightedRandom`](Algorithm::WeightedRandom) | works without any shared state |
//! | of one client or key should reach the same backend | [`IpHash`](Algorithm::IpHash), or [`Balancer::pick_ordered`] with a hash ring | caches stay warm |
//!
//! The picture shows the time that 1 in 1,000 calls takes if one of ten backends is ten times as slow as
//! the others:
//!
#![doc = include_str!("../docs/slow-server.svg")]
//!
//! # Common tasks
//!
//! | You want to | Use |
//! |---|---|
//! | retry a failed call at another backend | [`Balancer::pick_excluding`] |
//! | skip backends whose circuit breaker is open | [`Balancer::pick_if`] |
//! | report a health check | [`Balancer::report`] |
//! | stop using a backend whose calls fail | [`BalancerBuilder::ejection`] |
//! | stop a backend without losing calls | [`Balancer::drain`], then wait for [`Balancer::is_idle`] |
//! | prefer backends in the same zone | [`BalancerBuilder::zone`], [`Backend::with_zone`] |
//! | have standby backends | [`Backend::with_priority`] |
//! | warm up new backends | [`BalancerBuilder::slow_start`] |
//! | log or count changes | [`BalancerBuilder::observer`], and the module `observe` |
//! | read the options from a file | [`BalancerConfig`] |
//!
//! # What it does not do
//!
//! * **Open connections or send health checks.** You do that and report the results.
//! * **Queue calls.** If there is no backend, [`NoBackend`] says why. To limit the calls in flight, use
//!   `voussoir::breaker::Bulkhead`.
//! * **Coordinate several processes.** Each balancer only knows its own calls.
//!
//! # Limits
//!
//! A pick does not allocate. It takes O(1) with plain round robin, O(log n) with random choices, and O(n)
//! with the other algorithms. Changes take O(n log n). A backend needs about 350 bytes, in addition to its
//! value.
//!
//! # Defaults
//!
//! | Option | Default | Why |
//! |---|---|---|
//! | [`unhealthy_after`](HealthPolicy::unhealthy_after) | 3 checks | one lost packet is not an outage |
//! | [`healthy_after`](HealthPolicy::healthy_after) | 2 checks | one success can be luck |
//! | [`fail_fast`](BalancerBuilder::fail_fast) | off | if all backends seem to be unhealthy, the checks are often wrong, and trying is better than refusing every call |
//! | [`panic_below`](BalancerBuilder::panic_below) | 0 | with few backends, most calls would go to those that are really down; use 0.5 for large clusters |
//! | [`ejection`](BalancerBuilder::ejection), [`slow_start`](BalancerBuilder::slow_start), [`load_bound`](BalancerBuilder::load_bound) | off | the right values depend on your traffic |
//! | [`min_available`](BalancerBuilder::min_available) | 0 | one available backend is enough to keep a priority or zone in use |
//! | [`latency_decay`](BalancerBuilder::latency_decay) | 10 s | as in Finagle |
//! | [`failure_penalty`](BalancerBuilder::failure_penalty) | 1 s | a backend that fails at once must not look fast |
//! | [`random_start`](BalancerBuilder::random_start) | off | the order is predictable, as in nginx |
//!
//! # Features
//!
//! `std` (default), `serde`, `tracing`, and `metrics`. Without `std`, there is no balancer, only [`Health`],
//! [`HealthPolicy`], and [`EjectionPolicy`].

#![forbid(unsafe_code)]
#![warn(clippy::alloc_instead_of_core, clippy::std_instead_of_alloc, clippy::std_instead_of_core)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![no_std]

#[cfg(feature = "std")]
extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

#[cfg(feature = "std")]
mod algorithm;
#[cfg(feature = "std")]
mod backend;
#[cfg(feature = "std")]
mod balancer;
#[cfg(feature = "std")]
mod builder;
#[cfg(feature = "std")]
mod config;
mod ejection;
#[cfg(feature = "std")]
mod error;
#[cfg(feature = "std")]
mod event;
#[cfg(feature = "std")]
mod handle;
mod health;
#[cfg(any(feature = "tracing", feature = "metrics"))]
pub mod observe;
#[cfg(feature = "std")]
mod pick;
#[cfg(feature = "std")]
mod plan;
#[cfg(feature = "std")]
mod random_source;
#[cfg(feature = "std")]
mod shared;
#[cfg(feature = "std")]
mod slow_start;
#[cfg(feature = "std")]
mod state;

#[cfg(feature = "std")]
pub use self::{
    algorithm::Algorithm,
    backend::{Backend, BackendStatus},
    balancer::Balancer,
    builder::BalancerBuilder,
    config::BalancerConfig,
    error::{NoBackend, UnknownBackend},
    event::BalancerEvent,
    pick::Pick,
    slow_start::SlowStart,
};
pub use ejection::EjectionPolicy;
pub use health::{Health, HealthPolicy};
#[cfg(feature = "std")]
pub use voussoir_core::{Clock, ManualClock};
pub use voussoir_core::{ConfigError, Nanos, Outcome};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
