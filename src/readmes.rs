//! Tests the programs of all READMEs, which import from this crate.

#[doc = include_str!("../README.md")]
mod suite {}
#[doc = include_str!("../crates/balance/README.md")]
mod balance {}
#[doc = include_str!("../crates/breaker/README.md")]
mod breaker {}
#[doc = include_str!("../crates/cache/README.md")]
mod cache {}
#[doc = include_str!("../crates/core/README.md")]
mod core {}
#[doc = include_str!("../crates/hashring/README.md")]
mod hashring {}
#[doc = include_str!("../crates/idgen/README.md")]
mod idgen {}
#[doc = include_str!("../crates/quorum/README.md")]
mod quorum {}
#[doc = include_str!("../crates/ratelimit/README.md")]
mod ratelimit {}
#[doc = include_str!("../crates/redis/README.md")]
mod redis {}
#[doc = include_str!("../crates/sim/README.md")]
mod sim {}
#[doc = include_str!("../crates/tower/README.md")]
mod tower {}
#[doc = include_str!("../crates/trie/README.md")]
mod trie {}
