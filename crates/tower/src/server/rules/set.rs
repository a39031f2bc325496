use voussoir_core::ConfigError;

use super::budget::Budget;
use super::fold::FoldedPath;
use super::path::Match;
use super::readings::readings_within;
use super::request::RuleRequest;
use super::rule::Rule;
use crate::server::refusal::RefusalReason;

/// Bounds the memory and the calls to Redis that one request can cause in one rule.
const MAX_KEYS_PER_RULE: usize = 8;

/// The position of a rule, and a key by which it counts a request.
pub(super) type RuleAndKey = (usize, String);

/// How the rules count a request.
#[derive(Default)]
pub(super) struct Matches {
    /// Each rule and key once, in the order of the rules.
    pub(super) keys: Vec<RuleAndKey>,
    /// Why the request is refused even if the limits allow it.
    pub(super) refusal: Option<RefusalReason>,
}

/// A validated list of rules, for use in [`Rules`](crate::Rules).
///
/// With the feature `serde`, you can read a [`RuleSet`] from TOML, JSON, and other formats. Unknown
/// fields are errors.
///
/// ```toml
/// order = "first_match"              # or "all_match"
///
/// [[rules]]
/// name = "login"                     # required and unique, 1 to 128 printable ASCII characters
/// limit = "5/min burst 10"           # required, see `Limit`
/// key = "client"                     # required, see `RuleKey`
/// methods = ["POST"]                 # default: any method
/// path = "/login"                    # default: any path, see `PathPattern`
///
/// [[rules]]
/// name = "free tenants"
/// limit = "1000/h"
/// key = "attribute:tenant+segment:project"
/// path = "/projects/{project}/*"
/// headers = { x-plan = "free" }      # the request must have all of these
/// attributes = { region = "eu" }     # the request must have all of these
/// missing = "refuse"                 # without the key: "share" (default), "refuse", or "skip"
/// shadow = true                      # only report denials, default: false
/// ```
///
/// # Which rule decides?
///
/// A rule applies to a request if its methods, path, headers, and attributes all match.
///
/// * With [`RuleOrder::FirstMatch`], the first rule that applies decides alone. Write specific
///   rules before general ones. A rule that can never be reached is an error.
/// * With [`RuleOrder::AllMatch`], every rule that applies must allow the request. If one denies
///   it, the earlier rules get their tokens back. Other requests lack these tokens for that moment, and
///   with Redis, the tokens stay used if the client disconnects meanwhile. So **write rules for single clients before
///   rules for everybody**.
///
/// If no rule applies, the request is allowed.
///
/// To try out a limit before you enforce it, make it a **shadow rule**. It decides on requests and
/// reports to the observer of its limiter, but never denies a request or hides the rules after
/// it.
///
/// # Security
///
/// * No spelling of a path, such as `/LOGIN` or `/%2Flogin`, evades a rule. If servers can read a request in
///   [several ways](crate::PathPattern#spellings), it must pass the rules of each reading. This includes a repeated
///   header, of which some servers read the first line and some the last.
/// * The work for a path is bounded, and a request that gets status 400 for its path still counts against the limits.
/// * Rules trust what the request says. If you limit by an API key that nobody has checked, a
///   client gets a new limit with every key it invents.
/// * If your server lets a header or a form field override the method, write its rules without methods.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "Unchecked"))]
pub struct RuleSet {
    order: RuleOrder,
    rules: Vec<Rule>,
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
    ) -> Result<Self, ConfigError> {
        let rules: Vec<_> = rules.into_iter().collect();
        for (index, rule) in rules.iter().enumerate() {
            let error = |error: ConfigError| {
                let given = format!("{} in rule `{}`", error.given(), rule.name());
                ConfigError::new(error.option(), given, error.expected().to_owned())
            };
            rule.validate().map_err(error)?;

            if rules[..index].iter().any(|earlier| earlier.name() == rule.name()) {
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

        Ok(Self { order, rules })
    }

    /// Returns the rules.
    pub fn rules(&self) -> &[Rule] {
        &self.rules
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        self.rules.iter().position(|rule| rule.name() == name)
    }

    /// Returns the rules and keys that count a request.
    pub(super) fn matches(&self, request: RuleRequest<'_>) -> Matches {
        let mut matches = match self.match_each_reading(request) {
            Some(Matches { refusal: Some(RefusalReason::PathAmbiguous), .. }) | None => {
                self.match_any_path(request)
            }
            // A request that only lacks a key takes no tokens.
            Some(Matches { refusal: refusal @ Some(_), .. }) => {
                Matches { keys: Vec::new(), refusal }
            }
            Some(matches) => matches,
        };

        matches.keys.sort_by_key(|(index, _)| *index);
        matches
    }

    /// Returns `None` if that is too costly.
    fn match_each_reading(&self, request: RuleRequest<'_>) -> Option<Matches> {
        let Some(depth) = self.rules.iter().filter_map(Rule::depth).max() else {
            return Some(self.match_any_path(request));
        };

        let budget = Budget::new();
        let mut matches = Matches::default();
        for reading in readings_within(request.path, &budget)? {
            // One more segment shows that the path is longer than all patterns.
            let path = FoldedPath::new(&reading, depth + 1, &budget);
            for request in request.header_readings() {
                self.add_keys(&request, Some(&path), &mut matches);
            }
        }
        (!budget.is_used_up()).then_some(matches)
    }

    fn match_any_path(&self, request: RuleRequest<'_>) -> Matches {
        let mut matches = Matches::default();
        for request in request.header_readings() {
            self.add_keys(&request, None, &mut matches);
        }
        matches
    }

    /// Adds the rules and keys that count one reading of a request.
    fn add_keys(
        &self,
        request: &RuleRequest<'_>,
        path: Option<&FoldedPath<'_>>,
        matches: &mut Matches,
    ) {
        for (index, rule) in self.rules.iter().enumerate() {
            let certainty = rule.compare(request, path);
            if certainty == Match::Never {
                continue;
            }

            let added = match rule.key_of(request, path) {
                Ok(Some(key)) => add_key(&mut matches.keys, (index, key)),
                Ok(None) => continue,
                Err(reason) => Err(reason),
            };
            if rule.is_shadow() {
                continue;
            }

            matches.refusal = matches.refusal.or(added.err());
            // The request has not paid for the real value of the segment, so it would evade that value's limit.
            if path.is_none() && rule.has_segment_key() {
                matches.refusal = Some(RefusalReason::PathAmbiguous);
            }

            // After a match that is only possible, a strict server routes the request like a later rule.
            if self.order == RuleOrder::FirstMatch && certainty == Match::Certain {
                break;
            }
        }
    }
}

fn add_key(keys: &mut Vec<RuleAndKey>, new: RuleAndKey) -> Result<(), RefusalReason> {
    if keys.contains(&new) {
        return Ok(());
    }
    if keys.iter().filter(|(index, _)| *index == new.0).count() == MAX_KEYS_PER_RULE {
        return Err(RefusalReason::PathAmbiguous);
    }

    keys.push(new);
    Ok(())
}

/// A [`RuleSet`] as it appears in a configuration file.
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
    type Error = ConfigError;

    fn try_from(Unchecked { order, rules }: Unchecked) -> Result<Self, ConfigError> {
        Self::new(order, rules)
    }
}
