use common::paths::{Budget, FoldedPath, Match, path_of, readings_within};
use serde::Deserialize;
use voussoir::ConfigError;

use super::request::{ForwardedRequest, RuleRequest};
use super::rule::Rule;
use super::verdict::Refusal;

/// The maximum number of keys under which one rule can count one request. An ambiguous path can
/// yield a key for each way to interpret it, so this limits the memory use and the Redis calls.
const MAX_KEYS_PER_RULE: usize = 8;

/// A rule's index, and a key under which that rule counts a request.
pub(super) type RuleAndKey = (usize, String);

/// The result of matching a request against the rules.
#[derive(Default)]
pub(super) struct Matches {
    /// The distinct `(rule, key)` pairs under which the request is counted, in the order of the
    /// rules.
    pub(super) keys: Vec<RuleAndKey>,
    /// The reason, if any, to refuse the request even if its limits allow it.
    pub(super) refusal: Option<Refusal>,
}

/// A validated list of rules, as read from the `--rules` file. Unknown fields are errors.
///
/// ```toml
/// order = "first_match"              # or "all_match"
///
/// [[rules]]
/// name = "login"                     # required and unique, 1 to 128 printable ASCII characters
/// limit = "5/min burst 10"           # required, see `Limit`
/// key = "client"                     # required, see `RuleKey`
/// methods = ["POST"]                 # default: any method; GET includes HEAD
/// path = "/login"                    # default: any path, see `PathPattern`
///
/// [[rules]]
/// name = "free tenants"
/// limit = "1000/h"
/// key = "header:x-tenant+segment:project"
/// path = "/projects/{project}/*"
/// headers = { x-plan = "free" }      # the request must have all of these
/// missing = "refuse"                 # without the key: "share" (default), "refuse", or "skip"
/// shadow = true                      # only report denials, default: false
/// ```
///
/// # Which rule decides?
///
/// A rule applies to a request if its methods, path, and headers all match.
///
/// * With `first_match`, the first rule that applies decides alone. Write specific
///   rules before general ones. A rule that can never be reached is an error.
/// * With `all_match`, every rule that applies must allow the request. If one denies it, the
///   earlier rules get their tokens back. Until then, other requests cannot use those tokens, and
///   with Redis, the tokens stay used if the client disconnects in between. So **put per-client
///   rules before rules that all clients share**.
///
/// If no rule applies, the request is allowed.
///
/// To try out a limit before you enforce it, make it a **shadow rule**. It counts its decisions,
/// but never denies a request or hides the rules after it.
///
/// # Spellings
///
/// You do not have to tell the rules which server you use. They count a request under **every**
/// path that a server might [interpret](common::paths::PathPattern#spellings) it as. Each such path
/// is called a *reading*.
///
/// * **A different spelling never gets a more generous limit.** With `first_match`, a rule hides
///   later rules only if the path is spelled like its pattern. `/health/` and `/HEALTH` count
///   toward the rule for `/health` and also toward the rule for all other paths, because your
///   server may route them to another handler. If your routes end with a slash, write `/health/*`.
/// * **A different spelling does not get a new key.** `/users/Ada` and `/users/%61da` have the same
///   `{id}`, and so do `/users/7` and `/users/007`.
/// * **A value with an escaped slash has two keys.** With `/projects/{id}/*`, `/projects/a%2Fb`
///   counts for `a/b` and also for `a`, because a server that decodes the path before routing sees
///   the id `a`.
/// * **The work for a path is bounded.** A path whose readings are
///   [too costly to find](common::paths::readings()), or that has more than 8 keys in one rule,
///   counts as a possible match of every pattern, so any of those rules can refuse it. If one of
///   them needs a segment as its key, the request gets status 400, or 429 once it exceeds a limit.
///   A long escaped URL as the value of such a segment can already be too costly at about 1.3 KB,
///   even in a shadow rule.
///
/// Routes that your framework adds are other paths, not spellings: `/login.json` in Rails and
/// `/index.php/login` need their own rules.
///
/// # Security
///
/// * No spelling of a path, such as `/LOGIN` or `/%2Flogin`, evades a rule. If servers can read a
///   request in [several ways](#spellings), it must pass the rules for each reading. The same goes
///   for a repeated header, because some servers read its first line and others its last.
/// * The work for a path is bounded, and a request that gets status 400 for its path still counts
///   against the limits.
/// * Rules trust what the request says. If you limit by an API key that nobody has checked, a
///   client gets a new limit with every key it invents.
/// * If your server lets a header or a form field override the method, write its rules without
///   methods.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Unchecked")]
pub struct RuleSet {
    order: RuleOrder,
    rules: Vec<Rule>,
}

/// Which rules decide about a request if several of them apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum RuleOrder {
    /// The first rule that applies hides the rules after it, unless it is a shadow rule or would
    /// match the path only on some servers.
    #[default]
    FirstMatch,
    /// Every rule that applies must allow the request.
    AllMatch,
}

impl RuleSet {
    /// Creates a rule set. `order` says which rules decide if several of them apply to a request.
    ///
    /// Returns an error for the first rule that has an invalid option, has the same name as an
    /// earlier rule, or can never be reached because an earlier rule always decides.
    fn new(order: RuleOrder, rules: Vec<Rule>) -> Result<Self, ConfigError> {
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

    /// Returns the rules that apply to a request, with the keys under which each rule counts the
    /// request.
    pub(super) fn matches(&self, request: &ForwardedRequest<'_>) -> Matches {
        let mut matches = match self.match_each_reading(request) {
            Some(Matches { refusal: Some(Refusal::PathAmbiguous), .. }) | None => {
                self.match_any_path(request)
            }
            // The request is refused because it does not have a required key. Drop its other keys,
            // so that it takes no tokens.
            Some(Matches { refusal: refusal @ Some(_), .. }) => {
                Matches { keys: Vec::new(), refusal }
            }
            Some(matches) => matches,
        };

        matches.keys.sort_by_key(|(index, _)| *index);
        matches
    }

    /// Matches the rules against every reading of the request's path, that is, every way in which a
    /// server might interpret the path. Returns `None` if finding the readings would exceed the
    /// work budget.
    fn match_each_reading(&self, request: &ForwardedRequest<'_>) -> Option<Matches> {
        let Some(depth) = self.rules.iter().filter_map(Rule::depth).max() else {
            return Some(self.match_any_path(request));
        };

        let budget = Budget::default();
        let mut matches = Matches::default();
        for reading in readings_within(&path_of(request.target), &budget)? {
            // Normalize (fold) only the first `depth + 1` segments, one more than the longest
            // pattern has. That is enough to tell whether the path is longer than all patterns.
            let path = FoldedPath::new(&reading, depth + 1, &budget);
            for request in request.header_readings() {
                self.add_keys(&request, Some(&path), &mut matches);
            }
        }
        (!budget.is_used_up()).then_some(matches)
    }

    fn match_any_path(&self, request: &ForwardedRequest<'_>) -> Matches {
        let mut matches = Matches::default();
        for request in request.header_readings() {
            self.add_keys(&request, None, &mut matches);
        }
        matches
    }

    /// Adds to `matches` the rules and keys that apply to one possible interpretation of a request.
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
            // `path` is `None` if the path is too ambiguous to match. A rule whose key is a path
            // segment then counts the request under an empty segment. Refuse the request, because
            // it would otherwise evade the limit for the real segment.
            if path.is_none() && rule.has_segment_key() {
                matches.refusal = Some(Refusal::PathAmbiguous);
            }

            // Stop only if the rule matches for certain. For example, `/HEALTH` matches `/health`
            // only on servers that ignore case. Other servers route the request elsewhere, so the
            // later rules must count it too.
            if self.order == RuleOrder::FirstMatch && certainty == Match::Certain {
                break;
            }
        }
    }
}

fn add_key(keys: &mut Vec<RuleAndKey>, new: RuleAndKey) -> Result<(), Refusal> {
    if keys.contains(&new) {
        return Ok(());
    }
    if keys.iter().filter(|(index, _)| *index == new.0).count() == MAX_KEYS_PER_RULE {
        return Err(Refusal::PathAmbiguous);
    }

    keys.push(new);
    Ok(())
}

/// A [`RuleSet`] as it appears in a configuration file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename = "RuleSet")]
struct Unchecked {
    #[serde(default)]
    order: RuleOrder,
    rules: Vec<Rule>,
}

impl TryFrom<Unchecked> for RuleSet {
    type Error = ConfigError;

    fn try_from(Unchecked { order, rules }: Unchecked) -> Result<Self, ConfigError> {
        Self::new(order, rules)
    }
}
