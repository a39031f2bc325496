use alloc::borrow::ToOwned;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::hash::{BuildHasher, BuildHasherDefault, Hasher};

use siphasher::sip::SipHasher24;
use smallvec::SmallVec;
use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, SystemClock};

use super::engine::{Engine, Target};
use super::limiter::check_prefix;
#[cfg(feature = "http")]
use super::local::LocalLimit;
use super::local::{AnyClock, WhenDown};
use super::store::{LimitStore, StoreEntry};
use super::stored_limit::StoredLimit;
use crate::decision::Decision;
use crate::rules::{Rule, RuleDecision, RuleOrder, RuleRequest, RuleSet};

/// The rules of a [`RuleSet`], counted by several processes together.
///
/// It decides like a [`RuleLimiter`](crate::rules::RuleLimiter). Its clones share everything.
///
/// ```
/// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
/// # use voussoir::ratelimit::{rules::RuleRequest, shared::LimitStore};
/// # async fn example(store: impl LimitStore, request: impl RuleRequest) -> Result<(), Box<dyn std::error::Error>> {
/// use voussoir::ratelimit::rules::{Rule, RuleKey, RuleOrder, RuleSet};
/// use voussoir::ratelimit::shared::SharedRules;
///
/// let rule = Rule::new("per client", "2/min".parse()?, RuleKey::client());
/// let rules = RuleSet::new(RuleOrder::FirstMatch, [rule])?;
/// let limiter = SharedRules::builder(store, rules).secret("s3cret").build()?;
///
/// assert!(limiter.check(&request).await.is_allowed());
/// # Ok(())
/// # }
/// ```
pub struct SharedRules<S> {
    shared: Arc<Shared<S>>,
}

struct Shared<S> {
    engine: Engine<S>,
    rules: RuleSet,
    prefix: String,
    hasher: SecretHasher,
}

/// The rules that apply to a request, or the one whose key it lacks.
type Found = Result<SmallVec<[Target; 4]>, usize>;

impl<S: LimitStore> SharedRules<S> {
    /// Creates a builder.
    pub fn builder(store: S, rules: RuleSet) -> SharedRulesBuilder<S> {
        SharedRulesBuilder {
            store,
            rules,
            prefix: "rules".to_owned(),
            secret: String::new(),
            when_down: Vec::new(),
            max_remembered_keys: 100_000,
            clock: Arc::new(SystemClock),
        }
    }

    /// Decides on a request of cost 1, and counts it if it is allowed.
    pub async fn check<R: RuleRequest + ?Sized>(&self, request: &R) -> RuleDecision {
        self.check_n(request, 1).await
    }

    /// Decides on a request of cost `n`, and counts it if it is allowed.
    ///
    /// If you drop the future, the request may have been counted.
    pub async fn check_n<R: RuleRequest + ?Sized>(&self, request: &R, n: u32) -> RuleDecision {
        match self.begin(request, n) {
            Ok(decision) => decision,
            Err(answer) => answer.await,
        }
    }

    /// Decides at once if possible. Otherwise, returns a future that asks the store.
    pub(super) fn begin<R: RuleRequest + ?Sized>(
        &self,
        request: &R,
        n: u32,
    ) -> Result<RuleDecision, impl Future<Output = RuleDecision> + Send + 'static> {
        let targets = match self.find(request) {
            Ok(targets) if targets.is_empty() => return Ok(RuleDecision::NO_RULE),
            Ok(targets) => targets,
            Err(rule) => return Ok(RuleDecision::new(rule, None)),
        };
        if let Some(decision) = self.shared.engine.decide_at_once(&targets, n) {
            return Ok(by_rule(&targets, decision));
        }
        let (shared, entries) = (Arc::clone(&self.shared), self.entries(&targets));
        Err(async move { by_rule(&targets, shared.engine.check(&targets, &entries, n).await) })
    }

    #[cfg(feature = "http")]
    pub(super) fn limits(&self) -> &[LocalLimit] {
        self.shared.engine.limits()
    }

    /// Returns the rules.
    pub fn rules(&self) -> &RuleSet {
        &self.shared.rules
    }

    /// Returns the rule that made a decision, or `None` if no rule applied.
    pub fn rule(&self, decision: &RuleDecision) -> Option<&Rule> {
        self.rules().rules().get(decision.rule_index()?)
    }

    fn find<R: RuleRequest + ?Sized>(&self, request: &R) -> Found {
        let Shared { rules, hasher, .. } = &*self.shared;
        let most = if rules.order() == RuleOrder::FirstMatch { 1 } else { usize::MAX };
        let matches = rules.matches(request, hasher).take(most);
        let target = |found: crate::rules::RuleMatch| match found.key {
            Some(hash) => Ok(Target { limit: found.rule, hash }),
            None => Err(found.rule),
        };
        matches.map(target).collect()
    }

    fn entries(&self, targets: &[Target]) -> Vec<StoreEntry> {
        let Shared { engine, rules, prefix, .. } = &*self.shared;
        let entry = |target: &Target| {
            let (limit, hash) = (engine.limits()[target.limit].limit(), target.hash);
            let (rule, text) = (rules.rules()[target.limit].name(), limit.limit());
            // The braces put all keys on the same node of a Redis Cluster, if one request needs several.
            let key = match rules.order() {
                RuleOrder::AllMatch => format!("{{{prefix}}}:{rule}:{hash:016x}:{text}"),
                RuleOrder::FirstMatch => format!("{prefix}:{rule}:{{{hash:016x}}}:{text}"),
            };
            StoreEntry::new(key, limit)
        };
        targets.iter().map(entry).collect()
    }
}

/// Names the rule that decided.
fn by_rule(targets: &[Target], decision: Decision) -> RuleDecision {
    let rule = targets.get(decision.limit_index()).map_or(0, |target| target.limit);
    RuleDecision::new(rule, Some(decision.with_limit_index(0)))
}

impl<S> Clone for SharedRules<S> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<S> fmt::Debug for SharedRules<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedRules").field("rules", &self.shared.rules).finish_non_exhaustive()
    }
}

/// A builder for [`SharedRules`].
#[derive(Clone)]
#[must_use]
pub struct SharedRulesBuilder<S> {
    store: S,
    rules: RuleSet,
    prefix: String,
    secret: String,
    when_down: Vec<(String, WhenDown)>,
    max_remembered_keys: usize,
    clock: AnyClock,
}

impl<S> fmt::Debug for SharedRulesBuilder<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedRulesBuilder")
            .field("prefix", &self.prefix)
            .field("rules", &self.rules)
            .finish_non_exhaustive()
    }
}

impl<S: LimitStore> SharedRulesBuilder<S> {
    /// Sets the beginning of all keys in the store, by default `rules`.
    pub fn prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..self }
    }

    /// Sets a secret that only your processes know. All of them need the same.
    ///
    /// The store holds a hash of each key. With the secret, clients cannot find a key that has the same
    /// hash as that of another client.
    pub fn secret(self, secret: impl Into<String>) -> Self {
        Self { secret: secret.into(), ..self }
    }

    /// Sets what happens to requests under the rule of this name while the store does not answer. By
    /// default, all requests are allowed.
    pub fn when_down(mut self, rule: impl Into<String>, when_down: WhenDown) -> Self {
        self.when_down.push((rule.into(), when_down));
        self
    }

    /// Sets how many keys this process remembers for each rule, by default 100,000.
    pub fn max_remembered_keys(self, max_remembered_keys: usize) -> Self {
        Self { max_remembered_keys, ..self }
    }

    /// Sets the clock with which this process measures how long ago the store answered.
    pub fn clock(self, clock: impl ReadClock + Send + Sync + 'static) -> Self {
        Self { clock: Arc::new(clock), ..self }
    }

    /// Creates the limiter.
    ///
    /// # Errors
    ///
    /// Returns the option that is wrong and the values that it accepts. Shadow rules are not supported.
    pub fn build(self) -> Result<SharedRules<S>, ConfigError> {
        check_prefix(&self.prefix)?;
        if self.secret.is_empty() {
            return Err(ConfigError::new("secret", "\"\"", "a text that only your processes know"));
        }
        let rules = self.rules.rules();
        if let Some(rule) = rules.iter().find(|rule| rule.is_shadow()) {
            return Err(ConfigError::new("rule", rule.name(), "no shadow rules"));
        }
        if let Some((name, _)) =
            self.when_down.iter().find(|it| rules.iter().all(|rule| rule.name() != it.0))
        {
            return Err(ConfigError::new("rule", name, "the name of a rule"));
        }
        let limit = |rule: &Rule| {
            let chosen = self.when_down.iter().rfind(|(name, _)| name == rule.name());
            Ok((StoredLimit::new(rule.limit())?, chosen.map_or(WhenDown::Allow, |it| it.1)))
        };
        let limits = rules.iter().map(limit).collect::<Result<Vec<_>, _>>()?;
        let engine = Engine::new(self.store, limits, self.max_remembered_keys, None, self.clock)?;
        let hasher = SecretHasher::new(&self.secret);
        let shared = Shared { engine, rules: self.rules, prefix: self.prefix, hasher };
        Ok(SharedRules { shared: Arc::new(shared) })
    }
}

/// `SipHash` with a secret: the same in all processes, unlike `RandomState`.
struct SecretHasher {
    keys: [u64; 2],
}

impl SecretHasher {
    fn new(secret: &str) -> Self {
        let hash = |part: u8| {
            let mut hasher = BuildHasherDefault::<SipHasher24>::default().build_hasher();
            hasher.write_u8(part);
            hasher.write(secret.as_bytes());
            hasher.finish()
        };
        Self { keys: [hash(0), hash(1)] }
    }
}

impl BuildHasher for SecretHasher {
    type Hasher = SipHasher24;

    fn build_hasher(&self) -> SipHasher24 {
        SipHasher24::new_with_keys(self.keys[0], self.keys[1])
    }
}
