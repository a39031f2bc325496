//! Rate limits, locks, and unique ids that many processes share through Redis.
//!
//! ```no_run
//! # mod voussoir { pub use voussoir_ratelimit as ratelimit; pub use voussoir_redis as redis; }
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use voussoir::ratelimit::TokenBucket;
//! use voussoir::redis::{Redis, SharedLimiter};
//!
//! let redis = Redis::connect("redis://127.0.0.1").await?;
//! // Each client may send 100 requests per minute, however many servers answer them.
//! let limiter = SharedLimiter::builder(redis, TokenBucket::per_minute(100)).build()?;
//!
//! let decision = limiter.check("203.0.113.7").await;
//! if !decision.is_allowed() {
//!     println!("retry after {:?}", decision.retry_after());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! Run `cargo add voussoir --features redis`, or add only this crate with `cargo add voussoir-redis`. It
//! needs Redis 7.0 or later.
//!
//! | You want | Use |
//! |---|---|
//! | one limit for all servers | [`SharedLimiter`], or [`SharedRules`] for rules by path, method, and key |
//! | work that only one process does at a time | [`SharedLock`] |
//! | Snowflake ids without configured worker numbers | [`LeasedSnowflake`] |
//! | consecutive numbers | [`Redis::range_allocator`] |
//!
//! # Limits
//!
//! A check is one round trip and one atomic script. It decides exactly like the limiters of
//! `voussoir-ratelimit`, with the clock of the Redis server. To limit an HTTP service, pass the limiter to
//! the `RateLimitLayer` of `voussoir-tower`.
//!
//! * **Denied clients cost little.** Each process remembers denials, so a client that sends too many
//!   requests costs Redis about one check per `retry_after` and process.
//! * **Save round trips** with [`prepaid`](SharedLimiterBuilder::prepaid) tokens.
//! * **Check several keys at once** with `futures::future::join_all`. The calls share one connection and do
//!   not wait for each other's answers.
//!
//! # What happens if Redis fails?
//!
//! | Failure | Limits |
//! |---|---|
//! | Redis does not answer | Requests wait for at most 50 ms, see [`Redis::with_timeout`]. After 5 of them, none waits, except one every 500 ms. [`WhenDown`] decides. |
//! | It refuses the call (out of memory, read-only, no permission, a key of another type) | [`WhenDown`] decides, without waiting. |
//! | It restarts without its data | All clients start with a new limit. A process that did not notice the restart denies the clients that it had denied until their `retry_after` has passed. |
//! | It fails over to a replica | What the replica had not received yet is not counted. |
//! | Its clock is set back | Limited clients wait for at most the time in which a used-up limit recovers. |
//! | It evicts keys | Their clients start with a new limit. Set `maxmemory-policy` to `noeviction` or `volatile-ttl`. |
//!
//! To log the errors, use [`Redis::with_observer`]. The pages of the other types have such a list, too.
//!
//! # Redis Cluster
//!
//! Connect with the `redis` crate, and pass the connection to [`Redis::new`]. All limits of a key are on
//! one node. With [`AllMatch`](voussoir_ratelimit::rules::RuleOrder::AllMatch), all keys of the rules are.
//! If one node fails, requests for its keys wait for the timeout until another node replaces it.
//!
//! # What it does not do
//!
//! * **Limits with a queue** delay requests, but callers in different processes do not wait in line.
//! * **Other databases.** Implement [`LimitStore`](voussoir_ratelimit::shared::LimitStore) for yours.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod connection;
mod error;
mod lease;
mod limits;
mod lock;
mod ranges;
mod reconnect;
mod script;
mod snowflake;
mod workers;

pub use connection::Redis;
pub use error::RedisError;
pub use lock::SharedLock;
pub use snowflake::{LeasedSnowflake, WorkerError};
#[doc(no_inline)]
pub use voussoir_ratelimit::shared::{
    SharedLimiter, SharedLimiterBuilder, SharedRules, SharedRulesBuilder, WhenDown,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
