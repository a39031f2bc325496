use voussoir_core::internal;

use crate::decision::Decision;

/// A decision of a limiter.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum LimiterEvent<'a> {
    /// A limiter, or a rule of a [`RuleLimiter`](crate::rules::RuleLimiter), decided on a request.
    Decided {
        /// The figures of the decision.
        decision: Decision,
        /// The name of the rule. `None` for limiters without rules.
        rule: Option<&'a str>,
        /// Whether the rule is a shadow rule, so that its denial has no effect.
        shadow: bool,
    },
    /// A rule denied a request that does not have the rule's key.
    KeyMissing {
        /// The name of the rule.
        rule: &'a str,
        /// Whether the rule is a shadow rule, so that its denial has no effect.
        shadow: bool,
    },
}

impl LimiterEvent<'_> {
    /// Returns whether the request was allowed.
    pub fn is_allowed(&self) -> bool {
        matches!(self, Self::Decided { decision, .. } if decision.is_allowed())
    }

    /// Returns the outcome as a word for logs and labels: `allowed`, `denied`, `exceeds_capacity`,
    /// or `key_missing`.
    pub fn outcome(&self) -> &'static str {
        match self {
            Self::Decided { decision, .. } if decision.is_allowed() => "allowed",
            Self::Decided { decision, .. } if decision.exceeds_capacity() => "exceeds_capacity",
            Self::Decided { .. } => "denied",
            Self::KeyMissing { .. } => "key_missing",
        }
    }
}

pub(crate) type Observer = internal::Observer<dyn Fn(&LimiterEvent<'_>) + Send + Sync>;

/// Reports a decision of a limiter without rules.
pub(crate) fn notify_decision(observer: &Observer, decision: Decision) {
    observer
        .notify(|observe| observe(&LimiterEvent::Decided { decision, rule: None, shadow: false }));
}
