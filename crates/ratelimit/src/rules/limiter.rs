mod all_match;
pub(super) mod builder;
mod locks;
mod state;

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;
use core::mem;
use std::hash::RandomState;

use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, Nanos, SystemClock};

use super::decision::RuleDecision;
use super::request::RuleRequest;
use super::rule::Rule;
use super::set::{RuleMatch, RuleOrder, RuleSet};
#[cfg(feature = "http")]
use crate::http::HeaderStyle;
use crate::keyed_limiter::{CountedIn, Time};
use crate::observe::{LimiterEvent, Observer};
use crate::reconfigure::ReconfigureMode;
use locks::KeyLocks;
use state::RuleState;

/// A limiter that applies the rules of a [`RuleSet`], with separate state for each rule and key.
///
/// To share it between threads, put it into an `Arc`. A check tries each rule in order and parses
/// the path once. It allocates only for new keys, unless more than 8 rules apply or a pattern has
/// more than 7 segments.
///
/// With [`RuleOrder::AllMatch`], a request is counted by all rules or by none. Requests that share
/// a key take turns, so this also holds for many threads. There is one exception: new keys above
/// the `max_keys` of a rule share one state without taking turns. A request can then be denied
/// because of tokens that another denied request returns a moment later.
pub struct RuleLimiter<C = SystemClock> {
    rules: RuleSet,
    /// The states of each rule.
    states: Box<[RuleState<C>]>,
    /// Only for `RuleOrder::AllMatch`.
    locks: Option<KeyLocks>,
    hasher: RandomState,
    observer: Observer,
    clock: C,
}

impl<C: ReadClock> RuleLimiter<C> {
    /// Decides on a request of cost 1, and counts it if it is allowed.
    pub fn check<R: RuleRequest + ?Sized>(&self, request: &R) -> RuleDecision {
        self.check_n(request, 1)
    }

    /// Decides on a request of cost `n`, and counts it if it is allowed.
    pub fn check_n<R: RuleRequest + ?Sized>(&self, request: &R, n: u32) -> RuleDecision {
        self.decide(Time::Clock, request, n)
    }

    /// Decides on a request of cost 1 at the time `now`, and counts it if it is allowed.
    pub fn check_at<R: RuleRequest + ?Sized>(&self, now: Nanos, request: &R) -> RuleDecision {
        self.decide(Time::Given(now), request, 1)
    }

    fn decide<R: RuleRequest + ?Sized>(&self, time: Time, request: &R, n: u32) -> RuleDecision {
        if let Some(locks) = &self.locks {
            return self.check_all(locks, time, request, n);
        }
        for found in self.rules.matches(request, &self.hasher) {
            let decision = self.check_rule(time, found, n);
            if !self.rules.rules()[found.rule].is_shadow() {
                return decision;
            }
        }
        RuleDecision::NO_RULE
    }

    /// Counts a request in one rule, and notifies the observer.
    fn check_rule(&self, time: Time, found: RuleMatch, n: u32) -> RuleDecision {
        let limiter = &self.states[found.rule].limiter;
        let decision = found.key.map(|key| limiter.decide(time, &key, n, &mut CountedIn::Key));
        let decision = RuleDecision { rule: Some(found.rule), decision };
        self.notify(&decision);
        decision
    }

    fn notify(&self, decision: &RuleDecision) {
        let (false, Some(rule)) = (self.observer.is_empty(), self.rule(decision)) else { return };
        let (name, shadow) = (rule.name(), rule.is_shadow());
        let event = match decision.decision {
            Some(decision) => LimiterEvent::Decided { decision, rule: Some(name), shadow },
            None => LimiterEvent::KeyMissing { rule: name, shadow },
        };
        self.observer.notify(|observe| observe(&event));
    }
}

impl<C> RuleLimiter<C> {
    /// Returns the rules.
    pub fn rules(&self) -> &RuleSet {
        &self.rules
    }

    /// Returns the rule that made a decision: the [strictest](crate::Decision::is_stricter_than)
    /// one, if several apply. Returns `None` if no rule applied.
    pub fn rule(&self, decision: &RuleDecision) -> Option<&Rule> {
        self.rules.rules().get(decision.rule?)
    }

    /// Returns the policy of each rule for HTTP headers.
    #[cfg(feature = "http")]
    pub(crate) fn policies(&self) -> impl Iterator<Item = &crate::http::QuotaPolicy> {
        self.states.iter().map(|state| &state.policy)
    }

    /// Returns the number of keys that all rules hold together.
    pub fn len(&self) -> usize {
        self.states.iter().map(|state| state.limiter.len()).sum()
    }

    /// Returns whether no rule holds a key.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes the headers for a decision (feature `http`). Writes nothing if no rule applied.
    #[cfg(feature = "http")]
    pub fn write_headers(
        &self,
        decision: &RuleDecision,
        style: HeaderStyle,
        headers: &mut ::http::HeaderMap,
    ) {
        let state = decision.rule.and_then(|rule| self.states.get(rule));
        if let (Some(state), Some(decision)) = (state, decision.decision) {
            style.write(headers, &[(&state.policy, decision)]);
        }
    }
}

impl<C: ReadClock + Clone> RuleLimiter<C> {
    /// Replaces the rules. `mode` says what happens to the available tokens.
    ///
    /// A rule keeps the states of its keys if a rule with the same name and key existed before. All
    /// other rules start anew.
    ///
    /// It needs exclusive access, so that checks do not need a lock to read the rules. If you share
    /// the limiter, keep it behind an `RwLock`.
    ///
    /// # Errors
    ///
    /// Returns the invalid option of a limit. This cannot happen, because a [`RuleSet`] has checked
    /// all limits.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
    /// use voussoir::ratelimit::ReconfigureMode;
    /// use voussoir::ratelimit::rules::{Rule, RuleKey, RuleLimiter, RuleOrder, RuleSet};
    /// # struct Request;
    /// # impl voussoir::ratelimit::rules::RuleRequest for Request {
    /// #     fn method(&self) -> &str { "GET" }
    /// #     fn path(&self) -> &str { "/" }
    /// # }
    /// # let request = Request;
    ///
    /// let rules = |limit: &str| {
    ///     let rule = Rule::new("all", limit.parse().unwrap(), RuleKey::all());
    ///     RuleSet::new(RuleOrder::FirstMatch, [rule])
    /// };
    /// let mut limiter = RuleLimiter::builder(rules("100/h")?).build()?;
    /// assert!(limiter.check_n(&request, 60).is_allowed());
    ///
    /// limiter.reconfigure(rules("200/h")?, ReconfigureMode::KeepUsed)?;
    /// let decision = limiter.check(&request).decision().expect("one rule");
    /// assert_eq!((decision.limit(), decision.remaining()), (200, 139));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn reconfigure(
        &mut self,
        rules: RuleSet,
        mode: ReconfigureMode,
    ) -> Result<(), ConfigError> {
        let states = rules.rules().iter().map(|rule| RuleState::new(rule, self.clock.clone()));
        let mut states: Vec<_> = states.collect::<Result<_, _>>()?;
        for (state, rule) in states.iter_mut().zip(rules.rules()) {
            let old = self.rules.rules().iter().position(|old| old.has_same_keys(rule));
            if let Some(old) = old {
                mem::swap(&mut self.states[old].limiter, &mut state.limiter);
                state.limiter.set_max_keys(rule.key_capacity());
                state.limiter.reconfigure(rule.limit(), mode)?;
            }
        }
        self.locks = (rules.order() == RuleOrder::AllMatch).then(KeyLocks::new);
        self.states = states.into_boxed_slice();
        self.rules = rules;
        Ok(())
    }
}

impl<C> fmt::Debug for RuleLimiter<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RuleLimiter")
            .field("rules", &self.rules)
            .field("keys", &self.len())
            .finish_non_exhaustive()
    }
}
