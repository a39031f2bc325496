//! Limits by method, path, header, or tenant: a set of rules, and one limiter for each of them.

pub(crate) mod key;
pub(crate) mod path;
pub(crate) mod request;
pub(crate) mod rule;
mod segments;
pub(crate) mod set;

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use voussoir_core::{ConfigError, internal::share_timeout};
use voussoir_ratelimit::{Answer, Decision, Key, Plan, RateLimit};

use self::request::RuleRequest;
use self::rule::Rule;
use self::set::RuleSet;
use crate::server::refusal::RefusalReason;

/// Limits for requests by method, path, header, or tenant, which you can change while the service runs.
///
/// ```
/// # mod voussoir { pub mod ratelimit { pub use voussoir_ratelimit::*; } pub mod tower { pub use voussoir_tower::*; } }
/// use voussoir::ratelimit::RateLimiter;
/// use voussoir::tower::{RateLimitLayer, Rule, RuleKey, RuleOrder, RuleSet, Rules};
///
/// let login = Rule::new("login", "5/min".parse()?, RuleKey::client()).path("/login".parse()?);
/// let other = Rule::new("other", "100/s".parse()?, RuleKey::client());
/// let set = RuleSet::new(RuleOrder::FirstMatch, [login, other])?;
///
/// let rules = Rules::new(set, |rule| RateLimiter::builder(rule.plan()).max_keys(100_000).build())?;
/// let limits = RateLimitLayer::by_rules(rules.clone());
/// # Ok::<(), voussoir_ratelimit::ConfigError>(())
/// ```
///
/// [`RuleSet`] shows how to read rules from a file. Clones share their rules and counts.
#[derive(Clone)]
pub struct Rules(Arc<Shared>);

struct Shared {
    current: ArcSwap<Limiters>,
    /// Locked during `reconfigure`.
    new_limiter: Mutex<Box<NewLimiter>>,
}

type NewLimiter = dyn Fn(&Rule) -> Result<Arc<dyn RateLimit>, ConfigError> + Send;

/// The rules, and the limiter of each rule.
struct Limiters {
    set: RuleSet,
    limiters: Vec<Arc<dyn RateLimit>>,
}

impl Rules {
    /// Creates the limits. `limiter` returns a new limiter for the [plan](Rule::plan) of a rule: a
    /// [`RateLimiter`](voussoir_ratelimit::RateLimiter), or a `SharedLimiter` to count in Redis. The rules of a
    /// request ask Redis one after another, even if one of them remembers a denial. They share one timeout of Redis,
    /// after which each further rule waits for about a millisecond.
    ///
    /// # Errors
    ///
    /// Returns the first error of `limiter`.
    pub fn new<L: RateLimit>(
        rules: RuleSet,
        limiter: impl Fn(&Rule) -> Result<L, ConfigError> + Send + 'static,
    ) -> Result<Self, ConfigError> {
        let new_limiter: Box<NewLimiter> = Box::new(move |rule| Ok(Arc::new(limiter(rule)?)));
        let current = ArcSwap::from_pointee(Limiters::new(rules, &new_limiter)?);
        Ok(Self(Arc::new(Shared { current, new_limiter: Mutex::new(new_limiter) })))
    }

    /// Replaces the rules. A rule with the name and the key of an old rule keeps its limiter, which gets the new
    /// limit with [`RateLimit::reconfigure`].
    ///
    /// # Errors
    ///
    /// Returns the first error of the function that creates limiters. The old rules then stay.
    pub fn reconfigure(&self, rules: RuleSet) -> Result<(), ConfigError> {
        let new_limiter = self.0.new_limiter.lock();
        // Create all limiters first, so that an invalid limit changes nothing.
        let (old, mut new) = (self.0.current.load(), Limiters::new(rules, &**new_limiter)?);
        for (rule, limiter) in new.set.rules().iter().zip(&mut new.limiters) {
            if let Some(index) = old.set.rules().iter().position(|old| old.has_same_keys(rule)) {
                *limiter = Arc::clone(&old.limiters[index]);
                limiter.reconfigure(rule.plan().into())?;
            }
        }
        self.0.current.store(Arc::new(new));
        Ok(())
    }

    /// Returns the strictest decision, or `None` if no rule applies.
    pub(crate) fn check(
        &self,
        request: &RuleRequest<'_>,
        cost: u32,
    ) -> Result<Answer<Option<(Decision, Plan)>>, RefusalReason> {
        let current = self.0.current.load_full();
        let keys = current.set.keys(request)?;
        Ok(Answer::Later(Box::pin(share_timeout(async move { current.check(&keys, cost).await }))))
    }
}

impl Limiters {
    fn new(set: RuleSet, new_limiter: &NewLimiter) -> Result<Self, ConfigError> {
        let limiters = set.rules().iter().map(new_limiter).collect::<Result<_, _>>()?;
        Ok(Self { set, limiters })
    }

    async fn check(&self, keys: &[(usize, String)], cost: u32) -> Option<(Decision, Plan)> {
        let (mut counted, mut decided) = (Vec::new(), Vec::new());
        let mut is_denied = false;
        for (index, key) in keys {
            let limiter = &self.limiters[*index];
            let key = Key::new(key.as_str());
            // After a denial, take no more tokens, but find the rules that ask for a longer wait.
            if is_denied && limiter.peek(&key, 0).await.0.remaining() >= cost {
                continue;
            }
            let (decision, plan) = limiter.check(&key, cost).await;
            if decision.is_allowed() {
                counted.push((limiter, key));
            }
            if !self.set.rules()[*index].is_shadow() {
                is_denied |= !decision.is_allowed();
                decided.push((decision, plan));
            }
        }
        if is_denied {
            for (limiter, key) in counted {
                // If the store fails, the tokens stay used, which is safe.
                let _ = limiter.refund(&key, cost).await;
            }
        }
        let strictest = Decision::strictest(decided.iter().map(|(decision, _)| *decision));
        decided.into_iter().nth(strictest.limit_index())
    }
}

impl fmt::Debug for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Rules").field(&self.0.current.load().set).finish()
    }
}
