use alloc::string::String;
use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use ::http::header::RETRY_AFTER;
use ::http::{HeaderMap, HeaderName, HeaderValue};
use itoa::Buffer as Digits;
use voussoir_core::internal::ReadClock;
use voussoir_core::{ConfigError, Nanos, WallClock};

use super::policy::{QuotaPolicy, whole_seconds};
use crate::decision::Decision;

const RATELIMIT: HeaderName = HeaderName::from_static("ratelimit");
const RATELIMIT_POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
/// The names for limit, remaining, and reset.
const DRAFT_06: [HeaderName; 3] = [
    HeaderName::from_static("ratelimit-limit"),
    HeaderName::from_static("ratelimit-remaining"),
    HeaderName::from_static("ratelimit-reset"),
];
const X_RATELIMIT: [HeaderName; 3] = [
    HeaderName::from_static("x-ratelimit-limit"),
    HeaderName::from_static("x-ratelimit-remaining"),
    HeaderName::from_static("x-ratelimit-reset"),
];

/// The syntax of the headers. See the [module](super) for how to choose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum HeaderStyle {
    /// `RateLimit` and `RateLimit-Policy` as lists of structured fields: revision 11 of May 2026.
    #[default]
    Draft11,
    /// `RateLimit` with limit, remaining, and reset: revision 7 of June 2023.
    Draft07,
    /// One header each for limit, remaining, and reset: revision 6 of December 2022.
    Draft06,
    /// The headers that many services used before the drafts.
    XRateLimit(ResetFormat),
    /// Only `Retry-After`.
    None,
}

/// The meaning of `X-RateLimit-Reset`, on which services disagree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ResetFormat {
    /// Seconds from now.
    #[default]
    Delta,
    /// Seconds since 1970. A client with a wrong clock waits too long or not long enough.
    Epoch,
}

/// The names of the styles in configurations.
const NAMES: [(&str, HeaderStyle); 6] = [
    ("draft_11", HeaderStyle::Draft11),
    ("draft_07", HeaderStyle::Draft07),
    ("draft_06", HeaderStyle::Draft06),
    ("x_ratelimit", HeaderStyle::XRateLimit(ResetFormat::Delta)),
    ("x_ratelimit_epoch", HeaderStyle::XRateLimit(ResetFormat::Epoch)),
    ("none", HeaderStyle::None),
];

impl HeaderStyle {
    /// Writes the headers for a request on which these limits decided. Without limits, writes
    /// nothing.
    pub fn write(self, headers: &mut HeaderMap, limits: &[(&QuotaPolicy, Decision)]) {
        self.write_with(headers, limits, || WallClock.now());
    }

    /// Writes the headers for the time `now` of a [`WallClock`](crate::WallClock), which only
    /// [`ResetFormat::Epoch`] needs.
    pub fn write_at(
        self,
        now: Nanos,
        headers: &mut HeaderMap,
        limits: &[(&QuotaPolicy, Decision)],
    ) {
        self.write_with(headers, limits, || now);
    }

    fn write_with(
        self,
        headers: &mut HeaderMap,
        limits: &[(&QuotaPolicy, Decision)],
        now: impl FnOnce() -> Nanos,
    ) {
        let decisions = limits.iter().map(|(_, decision)| decision);
        let stricter =
            |one, other| if Decision::is_stricter_than(other, one) { other } else { one };
        let Some(strictest) = decisions.reduce(stricter) else { return };
        if let Some(wait) = strictest.retry_after() {
            headers.insert(RETRY_AFTER, whole_seconds(wait).max(1).into());
        }
        match self {
            Self::Draft11 => {
                insert_policies(headers, limits, QuotaPolicy::named);
                let is_denied = !strictest.is_allowed();
                let states =
                    limits.iter().map(|(policy, decision)| state(policy, decision, is_denied));
                insert_list(headers, RATELIMIT, states);
            }
            Self::Draft07 => {
                insert_policies(headers, limits, QuotaPolicy::nameless);
                let figures = [
                    ("limit=", strictest.limit().into()),
                    ("remaining=", strictest.remaining().into()),
                    ("reset=", whole_seconds(until_reset(strictest))),
                ];
                let items =
                    figures.map(|(name, figure)| [name, Digits::new().format(figure)].concat());
                insert_list(headers, RATELIMIT, items.into_iter());
            }
            Self::Draft06 => {
                insert_policies(headers, limits, QuotaPolicy::nameless);
                insert_triple(headers, DRAFT_06, strictest, until_reset(strictest));
            }
            Self::XRateLimit(ResetFormat::Delta) => {
                insert_triple(headers, X_RATELIMIT, strictest, until_reset(strictest));
            }
            Self::XRateLimit(ResetFormat::Epoch) => {
                let reset = now().saturating_add(until_reset(strictest)).as_duration();
                insert_triple(headers, X_RATELIMIT, strictest, reset);
            }
            Self::None => {}
        }
    }
}

fn until_reset(decision: &Decision) -> Duration {
    decision.retry_after().unwrap_or_else(|| decision.reset_after())
}

/// Returns the item of a limit in the header `RateLimit` of draft 11.
///
/// Every response contains it, so this avoids `format!`, which takes twice as long.
fn state(policy: &QuotaPolicy, decision: &Decision, is_denied: bool) -> String {
    let (mut remaining, mut seconds) = (Digits::new(), Digits::new());
    // `Retry-After` must not be earlier than `t`. So if the request was denied, limits that
    // allowed it have no `t`. A limit that is always zero has none either.
    let reset = until_reset(decision);
    let is_blocked = decision.remaining() == 0 && reset.is_zero();
    let time = if is_denied && decision.is_allowed() || is_blocked {
        ["", ""]
    } else {
        [";t=", seconds.format(whole_seconds(reset))]
    };
    [policy.name(), ";r=", remaining.format(decision.remaining()), time[0], time[1]].concat()
}

fn insert_policies(
    headers: &mut HeaderMap,
    limits: &[(&QuotaPolicy, Decision)],
    value: impl Fn(&QuotaPolicy) -> &HeaderValue,
) {
    if let [(policy, _)] = limits {
        headers.insert(RATELIMIT_POLICY, value(policy).clone());
        return;
    }
    let texts = limits.iter().map(|(policy, _)| value(policy).to_str().unwrap_or_default());
    insert_list(headers, RATELIMIT_POLICY, texts.map(String::from));
}

fn insert_triple(
    headers: &mut HeaderMap,
    names: [HeaderName; 3],
    decision: &Decision,
    reset: Duration,
) {
    let [limit, remaining, reset_name] = names;
    headers.insert(limit, decision.limit().into());
    headers.insert(remaining, decision.remaining().into());
    headers.insert(reset_name, whole_seconds(reset).into());
}

/// Inserts a list of printable ASCII texts, which is always a valid value.
fn insert_list(headers: &mut HeaderMap, name: HeaderName, items: impl Iterator<Item = String>) {
    let list = items.reduce(|list, item| list + ", " + &item).unwrap_or_default();
    if let Ok(value) = HeaderValue::try_from(list) {
        headers.insert(name, value);
    }
}

impl FromStr for HeaderStyle {
    type Err = ConfigError;

    /// # Errors
    ///
    /// Returns the names of all styles if there is none with this name.
    fn from_str(name: &str) -> Result<Self, ConfigError> {
        let found = NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, style)| *style).ok_or_else(|| {
            let expected = NAMES.map(|(name, _)| name).join(", ");
            ConfigError::new("headers", alloc::format!("`{name}`"), expected)
        })
    }
}

/// Writes the name of the style in configurations.
impl fmt::Display for HeaderStyle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let found = NAMES.iter().find(|(_, style)| style == self);
        f.write_str(found.map_or("", |(name, _)| name))
    }
}
