use std::collections::{BTreeMap, BTreeSet};

use voussoir_core::ConfigError;
use voussoir_ratelimit::{Limit, Plan};

use super::fold::FoldedPath;
use super::key::{RuleKey, is_word};
use super::path::{Match, PathPattern};
use super::request::RuleRequest;
use crate::server::refusal::RefusalReason;

/// A limit, the requests to which it applies, and the key by which it counts them.
///
/// Without conditions, a rule applies to every request. [`RuleSet::new`](crate::RuleSet::new)
/// checks the options.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(deny_unknown_fields))]
pub struct Rule {
    name: String,
    limit: Limit,
    key: RuleKey,
    #[cfg_attr(feature = "serde", serde(default))]
    methods: Vec<String>,
    #[cfg_attr(feature = "serde", serde(default))]
    path: Option<PathPattern>,
    #[cfg_attr(feature = "serde", serde(default))]
    headers: BTreeMap<String, String>,
    #[cfg_attr(feature = "serde", serde(default))]
    attributes: BTreeMap<String, String>,
    #[cfg_attr(feature = "serde", serde(default))]
    missing: MissingKey,
    #[cfg_attr(feature = "serde", serde(default))]
    shadow: bool,
}

/// Leaves out the conditions that are not set, except in binary formats, which need every field.
#[cfg(feature = "serde")]
impl serde::Serialize for Rule {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct;

        let Self { name, limit, key, methods, path, headers, attributes, missing, shadow } = self;
        let needs_all = !serializer.is_human_readable();
        let are_empty =
            [methods.is_empty(), path.is_none(), headers.is_empty(), attributes.is_empty()];
        let are_written = are_empty.map(|is_empty| needs_all || !is_empty);
        let [has_methods, has_path, has_headers, has_attributes] = are_written;

        let conditions = are_written.into_iter().filter(|&is_written| is_written).count();
        let mut fields = serializer.serialize_struct("Rule", 5 + conditions)?;
        fields.serialize_field("name", name)?;
        fields.serialize_field("limit", limit)?;
        fields.serialize_field("key", key)?;

        if has_methods {
            fields.serialize_field("methods", methods)?;
        }
        if has_path {
            fields.serialize_field("path", path)?;
        }
        if has_headers {
            fields.serialize_field("headers", headers)?;
        }
        if has_attributes {
            fields.serialize_field("attributes", attributes)?;
        }

        fields.serialize_field("missing", missing)?;
        fields.serialize_field("shadow", shadow)?;
        fields.end()
    }
}

/// What happens to requests that lack the key of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
enum MissingKey {
    /// All such requests share one limit. So clients cannot evade the limit by leaving out a
    /// header.
    #[default]
    Share,
    /// The request is denied.
    Refuse,
    /// The rule does not apply.
    Skip,
}

impl Rule {
    /// Creates a rule for all requests. Logs, metrics, and HTTP headers contain its `name`.
    pub fn new(name: impl Into<String>, limit: Limit, key: RuleKey) -> Self {
        Self {
            name: name.into(),
            limit,
            key,
            methods: Vec::new(),
            path: None,
            headers: BTreeMap::new(),
            attributes: BTreeMap::new(),
            missing: MissingKey::default(),
            shadow: false,
        }
    }

    /// Applies the rule only to this method. If you call it several times, all these methods share the limit.
    ///
    /// `GET` includes `HEAD`, because most servers answer both with the same handler.
    #[must_use]
    pub fn method(mut self, method: impl Into<String>) -> Self {
        self.methods.push(method.into());
        self
    }

    /// Applies the rule only to these paths, in [all their spellings](PathPattern#spellings).
    #[must_use]
    pub fn path(self, path: PathPattern) -> Self {
        Self { path: Some(path), ..self }
    }

    /// Applies the rule only to requests with this header. You can call it several times.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }

    /// Applies the rule only to requests with this attribute. You can call it several times.
    #[must_use]
    pub fn attribute(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.attributes.insert(name.into(), value.into());
        self
    }

    /// Answers requests without the key with status 401. By default, they share one limit, so that clients cannot
    /// evade the limit by leaving out a header.
    #[must_use]
    pub fn refuse_without_key(self) -> Self {
        Self { missing: MissingKey::Refuse, ..self }
    }

    /// Applies the rule only to requests that have the key.
    #[must_use]
    pub fn skip_without_key(self) -> Self {
        Self { missing: MissingKey::Skip, ..self }
    }

    /// Sets whether the rule only reports denials, without denying requests.
    #[must_use]
    pub fn shadow(self, shadow: bool) -> Self {
        Self { shadow, ..self }
    }

    /// Returns the name and the limit, for the limiter of this rule.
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

    /// Returns whether the rule only reports denials.
    pub(crate) fn is_shadow(&self) -> bool {
        self.shadow
    }

    /// Returns the number of segments of the pattern, if the rule has one.
    pub(super) fn depth(&self) -> Option<usize> {
        self.path.as_ref().map(PathPattern::len)
    }

    pub(super) fn has_segment_key(&self) -> bool {
        self.key.segments().next().is_some()
    }

    /// Returns whether the rule applies to a request with this reading of its path. Without a reading, any pattern may
    /// match.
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
        (self.methods.is_empty() || self.has_method(request.method()))
            && self
                .headers
                .iter()
                .all(|(name, value)| request.header(name) == Some(value.as_bytes()))
            && self.attributes.iter().all(|(name, value)| request.attribute(name) == Some(value))
    }

    /// Returns the key of a request, or `None` if the rule skips the request. Without a reading of the path, the segments
    /// in the key are empty.
    pub(super) fn key_of(
        &self,
        request: &RuleRequest<'_>,
        path: Option<&FoldedPath<'_>>,
    ) -> Result<Option<String>, RefusalReason> {
        let segment = |name: &str| match path {
            Some(path) => self.path.as_ref()?.named_segment(path, name),
            None => Some(""),
        };
        match (self.key.text(request, segment), self.missing) {
            (Some(key), _) => Ok(Some(key)),
            _ if self.key.has_client() && request.client.is_none() => {
                Err(RefusalReason::AddressMissing)
            }
            (None, MissingKey::Share) => Ok(Some(String::new())),
            (None, MissingKey::Refuse) => Err(RefusalReason::KeyMissing),
            (None, MissingKey::Skip) => Ok(None),
        }
    }

    fn has_method(&self, method: &str) -> bool {
        let is_head = method.eq_ignore_ascii_case("HEAD");
        self.methods.iter().any(|ours| {
            ours.eq_ignore_ascii_case(method) || (is_head && ours.eq_ignore_ascii_case("GET"))
        })
    }

    /// Returns whether this rule decides on every request to which `other` applies.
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
            && self.attributes.iter().all(|(name, value)| other.attributes.get(name) == Some(value))
    }

    /// Returns whether the keys of this rule and of `other` have the same meaning, so that `other`
    /// can take over the states.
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

        // A method with a comma is usually a list that was written as one string.
        let is_method = |method: &&String| is_word(method) && !method.contains(',');
        if let Some(method) = self.methods.iter().find(|method| !is_method(method)) {
            return Err(ConfigError::new("methods", format!("{method:?}"), "a method such as GET"));
        }

        self.validate_headers()?;
        self.key.validate()?;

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
