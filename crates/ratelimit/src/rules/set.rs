use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::hash::BuildHasher;

use thiserror::Error;
use voussoir_core::ConfigError;

use super::path::segments::{Segments, split};
use super::request::RuleRequest;
use super::rule::{MissingKey, Rule};

/// A validated list of rules, for use in a [`RuleLimiter`](super::RuleLimiter).
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "Unchecked"))]
pub struct RuleSet {
    order: RuleOrder,
    rules: Vec<Rule>,
    /// The number of segments in the longest path pattern. `None` if no rule has a path.
    #[cfg_attr(feature = "serde", serde(skip_serializing))]
    longest_path: Option<usize>,
}

/// Which of the rules that apply to a request decide.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum RuleOrder {
    /// The first rule decides.
    #[default]
    FirstMatch,
    /// All rules decide: each must allow the request.
    AllMatch,
}

/// A rule that applies to a request, and the request's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RuleMatch {
    /// The index of the rule in [`RuleSet::rules`].
    pub(crate) rule: usize,
    /// The hash of the request's key. `None` if the request lacks the key and must be denied.
    pub(crate) key: Option<u64>,
}

impl RuleSet {
    /// Creates a set from rules in this order.
    ///
    /// # Errors
    ///
    /// Returns the first rule that has an invalid option, has the name of another, or can never be
    /// reached because an earlier rule always decides.
    pub fn new(
        order: RuleOrder,
        rules: impl IntoIterator<Item = Rule>,
    ) -> Result<Self, RuleSetError> {
        let rules: Vec<_> = rules.into_iter().collect();
        let mut names = BTreeSet::new();
        for (index, rule) in rules.iter().enumerate() {
            let error = |reason| RuleSetError { rule: rule.name().into(), reason };
            rule.validate().map_err(error)?;
            if !names.insert(rule.name()) {
                let reason = ConfigError::new("name", format!("{:?}", rule.name()), "unique names");
                return Err(error(reason));
            }
            let mut earlier = rules[..index].iter().filter(|_| order == RuleOrder::FirstMatch);
            if let Some(earlier) = earlier.find(|earlier| earlier.covers(rule)) {
                let expected =
                    format!("a position before `{}`, which always decides", earlier.name());
                return Err(error(ConfigError::new("position", index + 1, expected)));
            }
        }
        let longest_path = rules.iter().filter_map(Rule::path_len).max();
        Ok(Self { order, rules, longest_path })
    }

    /// Returns which rules decide.
    pub fn order(&self) -> RuleOrder {
        self.order
    }

    /// Returns the rules.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    /// Returns the rules that apply to a request, in order, including shadow rules.
    ///
    /// Processes that share a store must use the same `hasher`. It must have a secret, or clients can
    /// choose keys that share a hash with those of others.
    pub(crate) fn matches<'a, R: RuleRequest + ?Sized>(
        &'a self,
        request: &'a R,
        hasher: &'a impl BuildHasher,
    ) -> impl Iterator<Item = RuleMatch> + 'a {
        let path = match self.longest_path {
            // One more, to recognize longer paths.
            Some(longest) => split(request.path(), longest + 1),
            None => Segments::new(),
        };
        self.rules.iter().enumerate().filter_map(move |(rule, candidate)| {
            if !candidate.applies_to(request, &path) {
                return None;
            }
            let key = match candidate.hash_key(request, &path, hasher) {
                Ok(key) => Some(key),
                // The hash of nothing, which no key has.
                Err(MissingKey::Share) => Some(hasher.hash_one(())),
                Err(MissingKey::Refuse) => None,
                Err(MissingKey::Skip) => return None,
            };
            Some(RuleMatch { rule, key })
        })
    }
}

/// The error for a rule that a [`RuleSet`] rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("rule `{rule}`: {reason}")]
pub struct RuleSetError {
    rule: String,
    reason: ConfigError,
}

impl RuleSetError {
    /// Returns the name of the rule.
    pub fn rule(&self) -> &str {
        &self.rule
    }

    /// Returns the invalid option.
    pub fn reason(&self) -> &ConfigError {
        &self.reason
    }
}

/// A [`RuleSet`] as it stands in a configuration.
#[cfg(feature = "serde")]
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields, rename = "RuleSet")]
struct Unchecked {
    #[serde(default)]
    order: RuleOrder,
    rules: Vec<Rule>,
}

#[cfg(feature = "serde")]
impl TryFrom<Unchecked> for RuleSet {
    type Error = RuleSetError;

    fn try_from(Unchecked { order, rules }: Unchecked) -> Result<Self, RuleSetError> {
        Self::new(order, rules)
    }
}
