//! Helpers that build rules from the same fields as a rule file has, and check requests against
//! those rules.

use std::net::IpAddr;

use futures_util::FutureExt;
use http::{HeaderMap, HeaderName};
use limiter::rules::{ForwardedRequest, RuleSet, Rules, Verdict};
use serde_json::{Value, json};
use voussoir::ratelimit::{ManualClock, RateLimiter};

pub(super) const FIRST_MATCH: &str = "first_match";
pub(super) const ALL_MATCH: &str = "all_match";

/// The fields of a rule in a file.
#[derive(Clone, Debug)]
pub(super) struct RuleFields(Value);

pub(super) fn rule(name: &str, limit: &str, key: &str) -> RuleFields {
    RuleFields(json!({ "name": name, "limit": limit, "key": key, "methods": [] }))
}

impl RuleFields {
    pub(super) fn method(mut self, method: &str) -> Self {
        self.0["methods"].as_array_mut().unwrap().push(method.into());
        self
    }

    pub(super) fn path(mut self, path: &str) -> Self {
        self.0["path"] = path.into();
        self
    }

    pub(super) fn header(mut self, name: &str, value: &str) -> Self {
        self.0["headers"][name] = value.into();
        self
    }

    pub(super) fn missing(mut self, choice: &str) -> Self {
        self.0["missing"] = choice.into();
        self
    }

    pub(super) fn shadow(mut self) -> Self {
        self.0["shadow"] = true.into();
        self
    }
}

pub(super) fn rule_set(
    order: &str,
    rules: impl IntoIterator<Item = RuleFields>,
) -> serde_json::Result<RuleSet> {
    let rules: Vec<_> = rules.into_iter().map(|rule| rule.0).collect();
    serde_json::from_value(json!({ "order": order, "rules": rules }))
}

/// Returns rules whose clock stands still.
pub(super) fn frozen(order: &str, rules: impl IntoIterator<Item = RuleFields>) -> Rules {
    let set = rule_set(order, rules).unwrap();
    Rules::new(set, |rule| RateLimiter::builder(rule.plan()).clock(&ManualClock::new()).build())
        .unwrap()
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Request<'a> {
    pub(super) method: &'a str,
    pub(super) target: &'a [u8],
    pub(super) client: IpAddr,
    pub(super) headers: &'a [(&'a str, &'a str)],
}

pub(super) fn to(target: &(impl AsRef<[u8]> + ?Sized)) -> Request<'_> {
    let client = [203, 0, 113, 7].into();
    Request { method: "GET", target: target.as_ref(), client, headers: &[] }
}

impl Request<'_> {
    pub(super) async fn send(self, rules: &Rules) -> Verdict {
        let mut headers = HeaderMap::new();
        for (name, value) in self.headers {
            headers.append(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }

        let Self { method, target, client, .. } = self;
        let request = ForwardedRequest { method, target, client: client.into(), headers: &headers };
        rules.check(&request).await
    }

    /// Sends a request, and panics if the check does not finish immediately.
    pub(super) fn send_now(self, rules: &Rules) -> Verdict {
        self.send(rules).now_or_never().expect("the request does not wait")
    }
}
