//! A short-lived cache of denials, so that a flood of requests does not reach Redis.

use std::collections::HashMap;
use std::time::Duration;

use crossbeam_utils::CachePadded;
use parking_lot::{Mutex, MutexGuard};
use voussoir_core::Nanos;
use voussoir_ratelimit::internal::Operation;
use voussoir_ratelimit::{Decision, Denied, Plan};

use crate::digest::Digest;
use crate::stored_plan::StoredPlan;

/// A lookup discards all denials in its shard if that was last done at least this long ago. A
/// denial can become wrong without this process noticing, if another process refunds tokens or
/// Redis restarts. Discarding also bounds memory use.
pub(crate) const LIFETIME: Duration = Duration::from_secs(1);

/// A limiter's denials, in shards, so that threads with different keys rarely wait for each other.
#[derive(Default)]
pub(crate) struct ShardedDenials(Box<[CachePadded<Mutex<Denials>>; 32]>);

impl ShardedDenials {
    pub(crate) fn lock(&self, key: Digest) -> MutexGuard<'_, Denials> {
        self.0[usize::from(key.bytes()[0]) % self.0.len()].lock()
    }
}

#[derive(Default)]
pub(crate) struct Denials {
    by_key: HashMap<Digest, Denial>,
    cleared_at: Nanos,
    /// Counts the removals. If one happens during a call, its reply may be outdated, and is not
    /// cached.
    pub(crate) epoch: u64,
}

/// A cached denial. Redis made the decision at some unknown moment between `asked` and `answered`.
pub(crate) struct Denial {
    plan: Plan,
    is_custom: bool,
    /// A denied reservation can have a shorter wait than a denied check of the same cost.
    operation: Operation,
    denied: Denied,
    asked: Nanos,
    answered: Nanos,
}

impl Denial {
    pub(crate) fn new(
        stored: &StoredPlan,
        operation: Operation,
        denied: Denied,
        asked: Nanos,
        answered: Nanos,
    ) -> Self {
        let plan = stored.plan.clone();
        Self { plan, is_custom: stored.is_custom, operation, denied, asked, answered }
    }
}

impl Denials {
    pub(crate) fn get(
        &mut self,
        key: Digest,
        stored: &StoredPlan,
        operation: Operation,
        cost: u32,
        now: Nanos,
    ) -> Option<Decision> {
        if now.as_duration().abs_diff(self.cleared_at.as_duration()) >= LIFETIME {
            (self.by_key, self.cleared_at) = (HashMap::new(), now);
        }

        let denial = self.by_key.get(&key)?;
        let decision = denial.denied.decision();
        let has_same_limits = denial.plan == stored.plan && denial.is_custom == stored.is_custom;
        if !has_same_limits || denial.operation != operation || decision.cost() != cost {
            return None;
        }

        // Count the expiry from `asked`, so that the denial never lasts too long, and the wait from
        // `answered`, so that the client never retries too early.
        let is_denied = now < denial.asked.saturating_add(denial.denied.retry_after()?);
        is_denied.then(|| decision.after(now.saturating_duration_since(denial.answered)))
    }

    pub(crate) fn insert(&mut self, key: Digest, denial: Denial, epoch: u64) {
        if epoch == self.epoch {
            self.by_key.insert(key, denial);
        }
    }

    pub(crate) fn remove(&mut self, key: Digest) {
        self.by_key.remove(&key);
        self.epoch += 1;
    }
}
