//! In-process caches that adapt their eviction to the requests and load each missing value only once.
//!
//! ```
//! # mod voussoir { pub use voussoir_cache as cache; }
//! use std::time::Duration;
//! use voussoir::cache::Cache; // or `voussoir_cache::Cache`
//!
//! let users = Cache::<u32, String>::builder(10_000).ttl(Duration::from_secs(300)).build()?;
//! // If many callers need user 7 at the same time, one of them asks the database.
//! let user = users.get_or_load(&7, || Ok::<_, std::io::Error>("Ada".to_owned()))?;
//! assert_eq!(user, "Ada");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Run `cargo add voussoir --features cache`, or `cargo add voussoir-cache` for only this crate.
//!
//! # Which one?
//!
//! | You want | Use | Guarantee | Memory per entry |
//! |---|---|---|---|
//! | a cache for threads and tasks | [`Cache`] | never more entries than its capacity | key and value, plus 30 to 46 bytes |
//! | writes that reach the database later, in batches | [`store::WriteBehind`] | no change is lost silently | about 200 bytes per pending change |
//!
//! The default eviction policy suits most workloads. Mean hit ratios on 13 recorded traces:
//!
//! | [`EvictionPolicy`] | Hit ratio | Use it |
//! |---|---|---|
//! | `Adaptive` | 46.8% | by default |
//! | `S3Fifo` | 45.6% | if hits must be as fast as possible |
//! | `Lfu` | 43.6% | if popularity changes slowly |
//! | `Lru` | 42.0% | if recent keys are all that matters, or with very few entries |
//! | `Random` | 40.3% | against request patterns that are made to defeat the others |
//! | `Fifo` | 40.2% | if only the age of entries matters |
//!
//! The best of eight other crates reached 45.2%, and 53.6% is the theoretical maximum. On single traces,
//! `Adaptive` is up to 4 points below the best other crate. The curves show four of the traces:
//!
#![doc = include_str!("../docs/hit-ratio.svg")]
//!
//! # Common tasks
//!
//! | You want to | Use |
//! |---|---|
//! | load a missing value once for all callers | [`Cache::get_or_load`], [`Cache::get_or_load_async`] |
//! | load several values with one query | [`Cache::get_many_or_load`] |
//! | keep callers from waiting for reloads | [`CacheBuilder::stale_while_revalidate`] |
//! | survive an outage of the database | [`CacheBuilder::stale_if_error`] |
//! | remember that a key has no value | [`CacheBuilder::negative_ttl`] |
//! | invalidate related entries | [`EntryOptions::tag`], [`Cache::invalidate_tag`] |
//! | limit bytes instead of entries | [`CacheBuilder::weigher`] |
//! | learn why entries leave | [`CacheBuilder::observer`] |
//!
//! The picture shows concurrent loads of a value that lives for a second and takes 200 ms to load:
//!
#![doc = include_str!("../docs/stampede.svg")]
//!
//! # What it does not do
//!
//! * **Start threads or timers.** Reads never return expired entries, and later insertions reclaim their
//!   memory. [`Cache::run_pending`] reclaims it at once.
//! * **Share entries between processes.** For that, use a server such as Redis.
//! * **Notice changes of the original data.** Set a time to live, or invalidate entries.
//!
//! # Limits
//!
//! The number and the weight of entries never exceed the capacity. An entry must fit into one shard: see
//! [`Cache::max_entry_weight`]. A hit takes constant time and does not allocate.
//!
//! An entry takes `size_of::<(K, V)>()` + 22 to 32 bytes, 8 more with `Adaptive`, 2 with `S3Fifo`, 4 with
//! `Random`, 16 with a time to live, another 16 with a time to idle, and 20 per tag. An empty shard takes up to
//! 768 bytes (`Lfu`: 1.7 KB), and `Adaptive` up to 100 KiB per cache. A cache remembers at most 16,384 errors.
//!
//! # Defaults
//!
//! | Option | Default | Why |
//! |---|---|---|
//! | [`policy`](CacheBuilder::policy) | [`EvictionPolicy::Adaptive`] | has the best mean hit ratio |
//! | [`ttl`](CacheBuilder::ttl) | none | only you know how long your data is valid |
//! | [`shards`](CacheBuilder::shards) | 16 per processor | threads rarely need the same lock |
//! | [`share_errors`](CacheBuilder::share_errors) | true | an outage is not met with more requests |
//! | [`hasher`](CacheBuilder::hasher) | `ahash` with a random seed | is several times as fast as the standard one; choose that if attackers select the keys and measure response times |

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
#![no_std]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

#[cfg(feature = "std")]
mod builder;
#[cfg(feature = "std")]
mod cache;
#[cfg(feature = "std")]
mod config;
#[cfg(feature = "std")]
mod engine;
#[cfg(feature = "std")]
mod entry;
#[cfg(feature = "std")]
mod event;
#[cfg(feature = "std")]
mod load;
#[cfg(feature = "std")]
pub mod observe;
#[cfg(feature = "std")]
mod policy;
#[cfg(feature = "std")]
mod refresh;
#[cfg(feature = "std")]
mod settings;
#[cfg(feature = "std")]
mod shard;
#[cfg(feature = "std")]
mod stats;
#[cfg(feature = "std")]
pub mod store;
#[cfg(feature = "std")]
mod sync;
#[cfg(feature = "std")]
mod time;

#[cfg(feature = "std")]
pub use voussoir_core::{Clock, ManualClock};
pub use voussoir_core::{ConfigError, Nanos, SystemClock};
#[cfg(feature = "std")]
pub use {
    ahash::RandomState,
    builder::CacheBuilder,
    cache::Cache,
    config::CacheConfig,
    entry::{Compute, EntryOptions, Inserted},
    event::{CacheEvent, RemovalCause},
    load::LoadError,
    policy::EvictionPolicy,
    stats::CacheStats,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
