use alloc::sync::Arc;
use std::hash::RandomState;

use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, SystemClock};

use super::RuleLimiter;
use super::locks::KeyLocks;
use super::state::RuleState;
use crate::observe::{LimiterEvent, Observer};
use crate::rules::set::{RuleOrder, RuleSet};

/// Options of a [`RuleLimiter`].
#[derive(Clone, Debug)]
#[must_use = "a builder has no effect until you call `build`"]
pub struct RuleLimiterBuilder<C = SystemClock> {
    rules: RuleSet,
    observer: Observer,
    clock: C,
}

impl RuleLimiter {
    /// Returns a builder for a limiter with these rules.
    pub fn builder(rules: RuleSet) -> RuleLimiterBuilder {
        RuleLimiterBuilder { rules, observer: Observer::new(), clock: SystemClock }
    }
}

impl<C> RuleLimiterBuilder<C> {
    /// Calls `observer` after each decision of a rule, including shadow rules. See
    /// [`observe`](crate::observe).
    pub fn observer(
        mut self,
        observer: impl Fn(&LimiterEvent<'_>) + Send + Sync + 'static,
    ) -> Self {
        self.observer.add(Arc::new(observer));
        self
    }

    /// Sets the clock, [`SystemClock`] by default.
    pub fn clock<D>(self, clock: D) -> RuleLimiterBuilder<D> {
        RuleLimiterBuilder { rules: self.rules, observer: self.observer, clock }
    }

    /// Builds the limiter.
    ///
    /// # Errors
    ///
    /// Returns the invalid option of a limit. This cannot happen, because a [`RuleSet`] has checked
    /// all limits.
    pub fn build(self) -> Result<RuleLimiter<C>, ConfigError>
    where
        C: ReadClock + Clone,
    {
        let states = self.rules.rules().iter().map(|rule| RuleState::new(rule, self.clock.clone()));
        Ok(RuleLimiter {
            states: states.collect::<Result<_, _>>()?,
            locks: (self.rules.order() == RuleOrder::AllMatch).then(KeyLocks::new),
            rules: self.rules,
            hasher: RandomState::new(),
            observer: self.observer,
            clock: self.clock,
        })
    }
}
