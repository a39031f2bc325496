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
//! let limiter = SharedLimiter::builder("api", TokenBucket::per_minute(100)).build(&redis)?;
//!
//! if let Err(denied) = limiter.check("203.0.113.7").await.into_result() {
//!     println!("429 Too Many Requests: {denied}");
//! }
//! # Ok(())
//! # }
//! ```
//!
//! voussoir is not on crates.io yet. Clone the repository next to your project, and depend on its path:
//!
//! ```toml
//! voussoir = { path = "../voussoir", features = ["redis"] }
//! ```
//!
//! It needs Redis 7.0 or later.
//! To use only this crate, depend on `voussoir-redis` in `crates/redis`, and import from `voussoir_redis`.
//!
//! | You want | Use |
//! |---|---|
//! | one limit for all servers | [`SharedLimiter`] |
//! | work that only one process does at a time | [`SharedLock`] |
//! | a `POST` that runs once, whichever server gets its repeats | [`SharedIdempotencyTable`] |
//! | Snowflake ids without configured worker numbers | [`LeasedSnowflake`] |
//!
//! # Limits
//!
//! A check is one round trip and one atomic script. It decides like the `RateLimiter` of
//! `voussoir::ratelimit`, to the millisecond, with the clock of the Redis server. To limit an HTTP service, pass
//! the limiter to the `RateLimitLayer` or the `Rules` of `voussoir::tower`.
//!
//! * **Denied clients cost little.** Each process remembers a denial for up to a second, and answers
//!   the same request without Redis meanwhile. So it notices a refund or a removal in another process within a second.
//! * **Nodes can share the quota of a provider** with [`SharedLimiter::until_ready`].
//! * **Check several keys at once** with `futures::future::join_all`. The calls share one connection and do
//!   not wait for each other's answers.
//!
//! # What happens if Redis fails?
//!
//! | Failure | Limits |
//! |---|---|
//! | Redis does not answer | Requests wait for at most 50 ms, see [`Redis::with_timeout`]. After 5 of them, none waits, except one every 500 ms. [`WhenDown`] decides. |
//! | It refuses the call (out of memory, read-only, no permission, a key of another type) | [`WhenDown`] decides, without waiting. |
//! | It restarts without its data | All clients start with a new limit. |
//! | It fails over to a replica | What the replica had not received yet is not counted. |
//! | Its clock is set back | Limited clients wait for at most the time in which a used-up limit recovers. |
//! | It evicts keys | Their clients start with a new limit. Set `maxmemory-policy` to `noeviction` or, if Redis also holds a cache, to `volatile-lru`. Avoid `volatile-ttl`, which evicts limits and locks first. |
//!
//! To log the errors, use [`Redis::with_observer`]. The pages of the other types have such a list, too.
//!
//! # Redis Cluster
//!
//! Connect with the `redis` crate, and pass the connection to [`Redis::new`]. All limits of a key are on
//! one node. If one node fails, requests for its keys wait for the timeout until another node replaces it.
//!
//! # What it does not do
//!
//! * **Limits with a queue** delay requests, but callers in different processes do not wait in line.
//! * **Other databases.** Implement [`RateLimit`](voussoir_ratelimit::RateLimit) for yours.

// As a module of `voussoir`, this page would have a dead link "All Items".
#![doc = "\n<style>#all-types { display: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod connection;
mod denials;
mod error;
mod idempotency;
mod lease;
mod limiter;
mod lock;
mod reconnect;
mod snowflake;
mod stored_plan;
mod workers;

pub use connection::Redis;
pub use error::{RedisError, WorkerError};
pub use idempotency::SharedIdempotencyTable;
pub use limiter::{SharedLimiter, WhenDown, builder::SharedLimiterBuilder};
pub use lock::SharedLock;
pub use snowflake::LeasedSnowflake;
