//! Redirect rules, which send some of a link's visitors to a different target. They use Shlink's
//! JSON format.

use http::header::{ACCEPT_LANGUAGE, USER_AGENT};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use url::form_urlencoded;
use voussoir::tower::Network;

use crate::visit::{BROWSERS, DEVICES, Visit, browser, device};

/// A rule that redirects a visit to `long_url` if the visit meets all of the conditions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Rule {
    pub(crate) long_url: String,
    pub(crate) conditions: Vec<Condition>,
    /// The rule's position in the link's list of rules, starting at 1.
    #[serde(default)]
    pub(crate) priority: usize,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Condition {
    r#type: Kind,
    match_key: Option<String>,
    match_value: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Kind {
    Device,
    Browser,
    Language,
    QueryParam,
    AnyValueQueryParam,
    ValuelessQueryParam,
    IpAddress,
    BeforeDate,
    AfterDate,
}

impl Rule {
    pub(crate) fn matches(&self, visit: &Visit) -> bool {
        self.conditions.iter().all(|condition| condition.matches(visit))
    }
}

impl Condition {
    /// Returns whether it is possible for a visit to meet the condition.
    pub(crate) fn is_valid(&self) -> bool {
        let value = self.match_value.as_deref().unwrap_or_default();
        match self.r#type {
            Kind::Device => DEVICES.iter().any(|(_, names)| names.contains(&value)),
            Kind::Browser => BROWSERS.iter().any(|(_, name)| name.eq_ignore_ascii_case(value)),
            Kind::Language => !value.is_empty(),
            Kind::IpAddress => value.parse::<Network>().is_ok(),
            Kind::BeforeDate | Kind::AfterDate => value.parse::<Timestamp>().is_ok(),
            _ => self.match_key.is_some(),
        }
    }

    fn matches(&self, visit: &Visit) -> bool {
        let value = self.match_value.as_deref().unwrap_or_default();
        let agent = visit.header(USER_AGENT);
        let mut parameters = form_urlencoded::parse(visit.query().as_bytes())
            .filter(|(key, _)| self.match_key.as_deref() == Some(key));

        match self.r#type {
            Kind::Device => device(agent).is_some_and(|names| names.contains(&value)),
            Kind::Browser => browser(agent).eq_ignore_ascii_case(value),
            // Match only the first language in `Accept-Language`. Most browsers also list English
            // further down, so a rule for English would otherwise match nearly everybody.
            Kind::Language => {
                let parts = |tag: &str| tag.to_lowercase().replace(['_', ',', ';'], "-") + "-";
                parts(visit.header(ACCEPT_LANGUAGE)).starts_with(&parts(value))
            }
            Kind::QueryParam => parameters.any(|(_, given)| given == value),
            Kind::AnyValueQueryParam => parameters.next().is_some(),
            Kind::ValuelessQueryParam => parameters.any(|(_, given)| given.is_empty()),
            Kind::IpAddress => {
                value.parse().is_ok_and(|all: Network| all.contains(visit.client.address()))
            }
            Kind::BeforeDate => value.parse().is_ok_and(|date| Timestamp::now() < date),
            Kind::AfterDate => value.parse().is_ok_and(|date| Timestamp::now() > date),
        }
    }
}
