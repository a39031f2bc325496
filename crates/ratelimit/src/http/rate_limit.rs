use alloc::borrow::ToOwned;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::future::{Ready, ready};
use core::hash::{BuildHasher, Hash};

use equivalent::Equivalent;
use voussoir_core::internal::ReadClock;

use super::policy::QuotaPolicy;
use crate::algorithm::LimitAlgorithm;
use crate::decision::Decision;
use crate::keyed_limiter::KeyedLimiter;
use crate::limiter::Limiter;
use crate::rules::{RuleDecision, RuleLimiter, RuleRequest};

/// A limiter that a service layer can use, in this process or in a shared store.
///
/// `Q` is what the limiter decides on: a key for a [`KeyedLimiter`], a [`RuleRequest`] for a
/// [`RuleLimiter`], and anything for a [`Limiter`], which ignores it.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// use voussoir::ratelimit::http::RateLimit;
/// use voussoir::ratelimit::{KeyedLimiter, TokenBucket};
///
/// async fn is_allowed(limiter: &impl RateLimit<str>, key: &str) -> bool {
///     limiter.check_async(key, 1).await.is_allowed()
/// }
///
/// let limiter = KeyedLimiter::<String>::builder(TokenBucket::per_second(10)).build()?;
/// let answer = is_allowed(&limiter, "ada");
/// # drop(answer);
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
pub trait RateLimit<Q: ?Sized>: Send + Sync + 'static {
    /// The future returned by [`check_async`](Self::check_async). Local limiters are ready at once.
    type Future: Future<Output = RuleDecision> + Send + Unpin + 'static;

    /// Decides on a request of this cost, and counts it if it is allowed.
    ///
    /// A limiter without rules counts as one rule for each of its limits:
    /// [`RuleDecision::rule_index`] is then [`Decision::limit_index`].
    fn check_async(&self, request: &Q, cost: u32) -> Self::Future;

    /// Returns the limits for HTTP headers, in the order of [`RuleDecision::rule_index`].
    fn quotas(&self) -> Vec<QuotaPolicy>;
}

impl<Q, K, A, S, C> RateLimit<Q> for KeyedLimiter<K, A, S, C>
where
    Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    K: Eq + Hash + Send + Sync + 'static,
    A: LimitAlgorithm<State: Send + Sync, Shared: Send + Sync> + Send + Sync + 'static,
    S: BuildHasher + Send + Sync + 'static,
    C: ReadClock + Send + Sync + 'static,
{
    type Future = Ready<RuleDecision>;

    fn check_async(&self, key: &Q, cost: u32) -> Self::Future {
        ready(without_rules(self.check_n(key, cost)))
    }

    fn quotas(&self) -> Vec<QuotaPolicy> {
        QuotaPolicy::unnamed(self.algorithm())
    }
}

impl<Q, A, C> RateLimit<Q> for Limiter<A, C>
where
    Q: ?Sized,
    A: LimitAlgorithm<Shared: Send + Sync> + Send + Sync + 'static,
    C: ReadClock + Send + Sync + 'static,
{
    type Future = Ready<RuleDecision>;

    fn check_async(&self, _: &Q, cost: u32) -> Self::Future {
        ready(without_rules(self.check_n(cost)))
    }

    fn quotas(&self) -> Vec<QuotaPolicy> {
        QuotaPolicy::unnamed(self.algorithm())
    }
}

impl<Q, C> RateLimit<Q> for RuleLimiter<C>
where
    Q: RuleRequest + ?Sized,
    C: ReadClock + Send + Sync + 'static,
{
    type Future = Ready<RuleDecision>;

    fn check_async(&self, request: &Q, cost: u32) -> Self::Future {
        ready(self.check_n(request, cost))
    }

    fn quotas(&self) -> Vec<QuotaPolicy> {
        self.policies().cloned().collect()
    }
}

/// A shared limiter, for example one whose tiers you change while a layer uses it.
impl<Q: ?Sized, L: RateLimit<Q>> RateLimit<Q> for Arc<L> {
    type Future = L::Future;

    fn check_async(&self, request: &Q, cost: u32) -> Self::Future {
        (**self).check_async(request, cost)
    }

    fn quotas(&self) -> Vec<QuotaPolicy> {
        (**self).quotas()
    }
}

fn without_rules(decision: Decision) -> RuleDecision {
    RuleDecision::new(decision.limit_index(), Some(decision))
}
