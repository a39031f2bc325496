//! Limits that several processes share through a store, such as Redis.
//!
//! [`SharedLimiter`] and [`SharedRules`] decide like their local counterparts, but keep the states in a
//! [`LimitStore`]. `voussoir-redis` has one for Redis.
//!
//! ```
//! # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
//! # async fn example(store: impl voussoir_ratelimit::shared::LimitStore + Clone) -> Result<(), voussoir_ratelimit::ConfigError> {
//! use voussoir::ratelimit::TokenBucket;
//! use voussoir::ratelimit::shared::SharedLimiter;
//!
//! // Two processes with the same prefix and limit count together.
//! let one = SharedLimiter::builder(store.clone(), TokenBucket::per_hour(3)).prefix("api").build()?;
//! let other = SharedLimiter::builder(store, TokenBucket::per_hour(3)).prefix("api").build()?;
//!
//! assert!(one.check("ada").await.is_allowed());
//! assert!(one.check("ada").await.is_allowed());
//! assert!(other.check("ada").await.is_allowed());
//! assert!(!other.check("ada").await.is_allowed());
//! # Ok(())
//! # }
//! ```
//!
//! # If the store fails
//!
//! Checks never return an error. [`WhenDown`] says what they do instead.
//!
//! # Denials in memory
//!
//! Each process remembers the last state that it saw of a key. While this state denies a request, the
//! process denies it without asking the store, because the store would deny it, too. A client that sends
//! too many requests therefore costs the store about one check per `retry_after` and process. There are
//! two exceptions: after a [`reset`](SharedLimiter::reset) in another process, and after the store has lost
//! its data, a key can stay denied until the remembered state has run out.

mod engine;
mod limiter;
mod local;
mod prepaid;

mod rules;
mod service;
mod store;
mod stored_limit;

pub use limiter::{SharedLimiter, SharedLimiterBuilder};
pub use local::WhenDown;
pub use rules::{SharedRules, SharedRulesBuilder};
pub use store::{LimitStore, StoreEntry, StoreReply};
#[doc(hidden)]
pub use stored_limit::{RequestsInLog, ScriptConstants};
pub use stored_limit::{StoredLimit, StoredState};
