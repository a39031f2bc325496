use alloc::format;
use core::time::Duration;

use voussoir_core::internal::ShardedMap;
use voussoir_core::{ConfigError, Nanos};

use super::local::WhenDown;
use super::stored_limit::StoredLimit;
use crate::fixed_window::FixedWindow;
use crate::limit::Limit;
use crate::token_bucket::TokenBucket;

/// Tokens that this process took from the store in advance.
///
/// The bucket in the store is smaller by the tokens that all processes can hold. So all of them together
/// never allow more than the limit, even if they hold their tokens for a long time.
pub(super) struct Prepaid {
    tokens: u32,
    /// How long the tokens of a token bucket are kept. Those of a window end with the window.
    lifetime: Option<Duration>,
    held: ShardedMap<u64, Held>,
    max_keys: usize,
}

#[derive(Clone, Copy, Debug, Default)]
struct Held {
    tokens: u32,
    until: Nanos,
    /// Whether a request is taking tokens. Others meanwhile pay for themselves.
    is_taking: bool,
}

impl Prepaid {
    /// Lowers the only limit in `limits` by the tokens that `nodes` processes can hold.
    pub(super) fn new(
        limits: &mut [(StoredLimit, WhenDown)],
        nodes: u32,
        tokens: u32,
        max_keys: usize,
    ) -> Result<Self, ConfigError> {
        let expected = "one token bucket, or one fixed window without a burst";
        let [(limit, _)] = limits else {
            return Err(ConfigError::new("limits", limits.len(), expected));
        };
        if nodes == 0 || tokens == 0 {
            return Err(ConfigError::new("prepaid", 0, "1 or more processes and tokens"));
        }
        let held = u64::from(nodes) * u64::from(tokens);
        let lifetime = match limit.limit() {
            Limit::TokenBucket(bucket) => {
                let burst = u64::from(bucket.capacity()).saturating_sub(held) as u32;
                if burst < tokens {
                    let least = format!("a burst of at least {}", held + u64::from(tokens));
                    return Err(ConfigError::new("prepaid", bucket.capacity(), least));
                }
                *limit = StoredLimit::new(TokenBucket::burst(bucket, burst))?;
                Some(limit.lifetime())
            }
            Limit::FixedWindow(window) if FixedWindow::capacity(&window) == window.limit() => {
                if held > u64::from(window.limit()) {
                    let least = format!("a limit of at least {held}");
                    return Err(ConfigError::new("prepaid", window.limit(), least));
                }
                None
            }
            other => return Err(ConfigError::new("limit", other, expected)),
        };
        Ok(Self { tokens, lifetime, held: ShardedMap::new(), max_keys })
    }

    /// Takes `n` of the tokens that this process holds.
    pub(super) fn spend(&self, key: u64, n: u32, now: Nanos) -> bool {
        let spend = |held: &mut Held| {
            let has_enough = now < held.until && n <= held.tokens;
            held.tokens -= if has_enough { n } else { 0 };
            has_enough
        };
        self.held.update(&key, spend).unwrap_or(false)
    }

    /// Begins to take tokens in advance. Returns `None` if another request does, if it has just done so, or
    /// if this request needs no tokens or as many itself.
    pub(super) fn begin(&self, key: u64, n: u32, now: Nanos) -> Option<Lease<'_>> {
        if n == 0 || n >= self.tokens {
            return None;
        }
        self.held.sweep(8, |_, held| held.is_taking || now < held.until);
        let begin = |held: &mut Held| {
            let has_enough = now < held.until && n <= held.tokens;
            !has_enough && !core::mem::replace(&mut held.is_taking, true)
        };
        let is_first = self.held.try_update_or_insert(&key, self.max_keys, Held::default, begin);
        matches!(is_first, Ok(true)).then_some(Lease { prepaid: self, key, cost: n })
    }

    pub(super) fn forget(&self, key: u64) {
        self.held.remove(&key);
    }
}

/// A request that takes tokens in advance. When it is dropped, another one can do so.
pub(super) struct Lease<'a> {
    prepaid: &'a Prepaid,
    key: u64,
    cost: u32,
}

impl Lease<'_> {
    /// Returns the number of tokens to ask for.
    pub(super) fn tokens(&self) -> u32 {
        self.prepaid.tokens
    }

    /// Keeps the tokens that the store granted, except for the cost of this request. `reset_after` is
    /// the rest of the window.
    pub(super) fn keep(&self, now: Nanos, reset_after: Duration) {
        let until = now.saturating_add(self.prepaid.lifetime.unwrap_or(reset_after));
        let rest = self.prepaid.tokens - self.cost;
        self.prepaid.held.update(&self.key, |held| {
            // What is left of an earlier lease has ended or was not enough. Keeping it would exceed the
            // number of tokens that a process may hold.
            *held = Held { tokens: rest, until, ..*held };
        });
    }
}

impl Drop for Lease<'_> {
    fn drop(&mut self) {
        self.prepaid.held.update(&self.key, |held| held.is_taking = false);
    }
}
