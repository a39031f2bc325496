use core::hash::{BuildHasherDefault, Hasher};

use voussoir_core::ConfigError;
use voussoir_core::internal::ReadClock;

#[cfg(feature = "http")]
use crate::http::QuotaPolicy;
use crate::keyed_limiter::KeyedLimiter;
use crate::limit::Limit;
use crate::rules::rule::Rule;

/// The states of a rule's keys.
pub(super) struct RuleState<C> {
    pub(super) limiter: KeyedLimiter<u64, Limit, BuildHasherDefault<IdentityHasher>, C>,
    #[cfg(feature = "http")]
    pub(super) policy: QuotaPolicy,
}

impl<C: ReadClock> RuleState<C> {
    pub(super) fn new(rule: &Rule, clock: C) -> Result<Self, ConfigError> {
        let limiter = KeyedLimiter::builder(rule.limit())
            .max_keys(rule.key_capacity())
            .hasher(BuildHasherDefault::default())
            .clock(clock)
            .build()?;
        Ok(Self {
            limiter,
            #[cfg(feature = "http")]
            policy: QuotaPolicy::of(rule.name(), &rule.limit())?,
        })
    }
}

/// Uses a key as its own hash: keys of rules are hashes already.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, key: u64) {
        self.0 = key;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
