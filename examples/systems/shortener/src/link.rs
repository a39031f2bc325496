//! A link, and where it leads a visitor.

use std::collections::HashSet;

use url::Url;

use crate::rules::Rule;
use crate::visit::Visit;

/// A row of the table `urls`. Times are milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub(crate) struct Link {
    /// Unlike a code, an id is never used again.
    pub(crate) id: String,
    pub(crate) code: String,
    /// Empty for the default domain.
    pub(crate) domain: String,
    pub(crate) url: String,
    pub(crate) title: String,
    pub(crate) tags: Vec<String>,
    pub(crate) rules: Vec<Rule>,
    pub(crate) created_at: i64,
    pub(crate) starts_at: Option<i64>,
    pub(crate) expires_at: Option<i64>,
    pub(crate) max_clicks: Option<i64>,
    pub(crate) permanent: bool,
    pub(crate) forward_query: bool,
    pub(crate) crawlable: bool,
    /// Whether the link was created or edited with the key. Strangers cannot take its code when it has expired.
    pub(crate) by_team: bool,
}

/// Returns the name under which a link is stored. Each domain has its own codes.
pub(crate) fn name(code: &str, domain: &str) -> String {
    if domain.is_empty() { code.to_owned() } else { format!("{code}@{domain}") }
}

impl Link {
    pub(crate) fn name(&self) -> String {
        name(&self.code, &self.domain)
    }

    /// Returns whether the link has started and has not expired.
    pub(crate) fn is_valid_at(&self, now: i64) -> bool {
        (self.starts_at.unwrap_or(i64::MIN)..self.expires_at.unwrap_or(i64::MAX)).contains(&now)
    }

    /// Returns the target for a visit. The parameters of the visit replace those with the same name.
    pub(crate) fn target(&self, visit: &Visit) -> String {
        let rule = self.rules.iter().find(|rule| rule.matches(visit));
        let target = rule.map_or(&self.url, |rule| &rule.long_url);
        let query = visit.query();
        let has_parameters = self.forward_query && !query.is_empty();
        let Some(Ok(mut url)) = has_parameters.then(|| Url::parse(target)) else {
            return target.clone();
        };
        // The parameters are not decoded, because some sites sign their exact form.
        let given: HashSet<_> = query.split('&').map(|pair| pair.split('=').next()).collect();
        let own = url.query().unwrap_or_default().split_terminator('&');
        let kept = own.filter(|pair| !given.contains(&pair.split('=').next()));
        url.set_query(Some(&kept.chain([query]).collect::<Vec<_>>().join("&")));
        url.into()
    }
}
