//! Remembers accepted tokens, because checking a signature takes longer than the rest of a request.
//!
//! The cache never accepts a token that the full check would reject. That check depends only on:
//!
//! * The token. An entry's key is the SHA-256 hash of the whole token, including its signature.
//! * The issuer's keys and the gateway's options. When either changes, a new cache is used.
//! * The time. A token is valid for one unbroken period, and a cache entry is used only from the
//!   moment at which the token was accepted until its `exp`. The token's `nbf` ("not before")
//!   therefore holds even if the clock goes backward.

use std::ops::Range;
use std::sync::Arc;

use aws_lc_rs::digest::{SHA256, digest};
use voussoir::cache::{Cache, ConfigError};

use crate::auth::identity::Identity;

/// The cache's capacity, which is enough for more than 10,000 tokens with a few scopes each. It is
/// measured in bytes because some providers grant as many scopes as a client asks for.
const CAPACITY_BYTES: u64 = 8 << 20;

/// The estimated overhead of a cache entry: the token's hash, the fixed-size fields, and the
/// cache's bookkeeping.
const ENTRY_BYTES: u64 = 384;

/// A cache from recently accepted tokens to the identities of their clients. All times are seconds
/// since the Unix epoch.
#[derive(Debug)]
pub(super) struct TokenCache(Cache<Vec<u8>, Entry>);

#[derive(Clone, Debug)]
struct Entry {
    identity: Arc<Identity>,
    valid: Range<u64>,
}

impl TokenCache {
    pub(super) fn new() -> Result<Self, ConfigError> {
        Cache::builder(CAPACITY_BYTES)
            .weigher(|_, entry: &Entry| ENTRY_BYTES + entry.identity.memory_bytes())
            .build()
            .map(Self)
    }

    /// Returns the cached identity for a token, or `None` if the token needs the full check.
    pub(super) fn get(&self, token: &str, now: u64) -> Option<Arc<Identity>> {
        let hash = digest(&SHA256, token.as_bytes());
        let entry = self.0.get(hash.as_ref())?;
        entry.valid.contains(&now).then_some(entry.identity)
    }

    pub(super) fn insert(&self, token: &str, identity: Arc<Identity>, valid: Range<u64>) {
        let hash = digest(&SHA256, token.as_bytes());
        self.0.insert(hash.as_ref().to_vec(), Entry { identity, valid });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(scopes: Vec<String>) -> Arc<Identity> {
        Arc::new(Identity { name: "ada".into(), plan: None, scopes })
    }

    #[test]
    fn a_cached_token_is_valid_only_between_its_verification_and_its_expiry() {
        let cache = TokenCache::new().unwrap();
        cache.insert("token", identity(Vec::new()), 100..200);

        let hits = [99, 100, 199, 200].map(|now| cache.get("token", now).is_some());
        assert_eq!(hits, [false, true, true, false]);
    }

    #[test]
    fn the_token_cache_stays_within_its_byte_capacity_if_tokens_have_large_scopes() {
        let cache = TokenCache::new().unwrap();
        let large = identity(vec!["x".repeat(1 << 10); 16]);
        for token in 0..1000 {
            cache.insert(&token.to_string(), Arc::clone(&large), 0..1);
        }

        let kept = (0..1000).filter(|token| cache.get(&token.to_string(), 0).is_some()).count();
        assert!((1..=CAPACITY_BYTES / (16 << 10)).contains(&(kept as u64)), "{kept} tokens");
    }
}
