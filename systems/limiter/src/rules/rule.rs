use std::collections::{BTreeMap, BTreeSet};

use common::paths::{FoldedPath, Match, PathPattern};
use serde::{Deserialize, Serialize};
use voussoir::ConfigError;
use voussoir::ratelimit::{Limit, Plan};

use super::key::{RuleKey, is_word};
use super::request::RuleRequest;
use super::verdict::Refusal;

/// A limit, the requests to which it applies, and the key by which it counts them.
///
/// A rule without conditions matches every request. See [`RuleSet`](super::RuleSet), which
/// documents and validates the options.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rule {
    name: String,
    limit: Limit,
    key: RuleKey,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    methods: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path: Option<PathPattern>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    headers: BTreeMap<String, String>,
    #[serde(default)]
    missing: MissingKey,
    #[serde(default)]
    shadow: bool,
}

/// What happens to a request that does not have the rule's key, such as a required header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum MissingKey {
    /// All such requests share one limit, so that clients cannot evade the rule by leaving out a
    /// header.
    #[default]
    Share,
    /// The request is refused, unless this is a shadow rule.
    Refuse,
    /// The rule does not apply.
    Skip,
}

impl Rule {
    /// Returns the plan for this rule's limiter, which consists of the rule's name and its limit.
    pub fn plan(&self) -> Plan {
        Plan::new(&self.name, self.limit)
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the limit.
    pub fn limit(&self) -> Limit {
        self.limit
    }

    /// Returns whether this is a shadow rule, which counts its denials but does not enforce them.
    pub(super) fn is_shadow(&self) -> bool {
        self.shadow
    }

    /// Returns the number of segments in the rule's path pattern, if it has one.
    pub(super) fn depth(&self) -> Option<usize> {
        self.path.as_ref().map(PathPattern::depth)
    }

    pub(super) fn has_segment_key(&self) -> bool {
        self.key.segments().next().is_some()
    }

    /// Returns whether the rule applies to a request. `path` is one of the ways in which a server
    /// might interpret the request's path. If it is `None`, the path is unknown, so any pattern is
    /// a possible match.
    pub(super) fn compare(
        &self,
        request: &RuleRequest<'_>,
        path: Option<&FoldedPath<'_>>,
    ) -> Match {
        let by_path = match (&self.path, path) {
            (Some(pattern), Some(path)) => pattern.compare(path),
            (Some(_), None) => Match::Possible,
            (None, _) => Match::Certain,
        };

        if by_path != Match::Never && self.other_conditions_hold(request) {
            by_path
        } else {
            Match::Never
        }
    }

    fn other_conditions_hold(&self, request: &RuleRequest<'_>) -> bool {
        (self.methods.is_empty() || self.has_method(request.method))
            && self
                .headers
                .iter()
                .all(|(name, value)| request.header(name) == Some(value.as_bytes()))
    }

    /// Returns the key under which the rule counts a request, or `None` if the rule skips it. If
    /// `path` is `None`, any path segments in the key are left empty.
    pub(super) fn key_of(
        &self,
        request: &RuleRequest<'_>,
        path: Option<&FoldedPath<'_>>,
    ) -> Result<Option<String>, Refusal> {
        let segment = |name: &str| match path {
            Some(path) => self.path.as_ref()?.named_segment(path, name),
            None => Some(""),
        };
        match (self.key.text(request, segment), self.missing) {
            (Some(key), _) => Ok(Some(key)),
            (None, MissingKey::Share) => Ok(Some(String::new())),
            (None, MissingKey::Refuse) => Err(Refusal::KeyMissing),
            (None, MissingKey::Skip) => Ok(None),
        }
    }

    /// Returns whether the rule lists this method. `GET` includes `HEAD`, because most servers
    /// answer both with the same handler.
    fn has_method(&self, method: &str) -> bool {
        let is_head = method.eq_ignore_ascii_case("HEAD");
        self.methods.iter().any(|ours| {
            ours.eq_ignore_ascii_case(method) || (is_head && ours.eq_ignore_ascii_case("GET"))
        })
    }

    /// Returns whether this rule handles every request that `other` applies to. If so, and this
    /// rule comes first, `other` is unreachable in a rule set with `order = "first_match"`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        let can_skip = self.missing == MissingKey::Skip && !self.key.is_all();
        let has_method = |method: &String| self.has_method(method);
        let has_header = |(name, value): (&String, &String)| {
            other.headers.iter().any(|(n, v)| n.eq_ignore_ascii_case(name) && v == value)
        };
        let covers_path =
            |ours: &PathPattern| other.path.as_ref().is_some_and(|theirs| ours.covers(theirs));

        !self.shadow
            && !can_skip
            && (self.methods.is_empty()
                || (!other.methods.is_empty() && other.methods.iter().all(has_method)))
            && self.path.as_ref().is_none_or(covers_path)
            && self.headers.iter().all(has_header)
    }

    /// Returns whether this rule and `other` have the same name and compute their keys in the same
    /// way, so that `other` can take over this rule's counts.
    pub(super) fn has_same_keys(&self, other: &Self) -> bool {
        let uses_path = self.has_segment_key();
        self.name == other.name && self.key == other.key && (!uses_path || self.path == other.path)
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let is_printable = self.name.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        if !is_printable || !(1..=128).contains(&self.name.len()) {
            let expected = "1 to 128 printable ASCII characters";
            return Err(ConfigError::new("name", format!("{:?}", self.name), expected));
        }

        // Reject a method with a comma, which is usually a list that was written as one string by
        // mistake.
        let is_method = |method: &&String| is_word(method) && !method.contains(',');
        if let Some(method) = self.methods.iter().find(|method| !is_method(method)) {
            return Err(ConfigError::new("methods", format!("{method:?}"), "a method such as GET"));
        }

        self.validate_headers()?;

        let has_segment =
            |name: &&str| self.path.as_ref().is_some_and(|path| path.has_segment(name));
        match self.key.segments().find(|name| !has_segment(name)) {
            Some(name) => {
                let expected = format!("a path that contains {{{name}}}");
                Err(ConfigError::new("key", format!("segment:{name}"), expected))
            }
            None => Ok(()),
        }
    }

    fn validate_headers(&self) -> Result<(), ConfigError> {
        let mut names = BTreeSet::new();
        for name in self.headers.keys() {
            if !is_word(name) {
                let expected = "a name such as x-plan";
                return Err(ConfigError::new("headers", format!("{name:?}"), expected));
            }
            if !names.insert(name.to_ascii_lowercase()) {
                return Err(ConfigError::new("headers", format!("{name:?}"), "each name once"));
            }
        }
        Ok(())
    }
}
