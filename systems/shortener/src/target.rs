//! Chooses the URL that a visit is redirected to. The choice depends only on the link, the visit,
//! and the current time.
//!
//! A link carries its rules, so one cached entry serves all visitors, and choosing the URL needs no
//! I/O.

use std::collections::HashSet;

use url::{Url, form_urlencoded};

use crate::link::Link;
use crate::visit::Visit;

/// Returns the URL to redirect a visit to: the URL of the first matching rule, or the link's own
/// URL if no rule matches. If the link has `forward_query` set, adds those of the visit's query
/// parameters that the URL does not already have.
pub(crate) fn choose(link: &Link, visit: &Visit) -> String {
    let rule = link.rules.iter().find(|rule| rule.matches(visit));
    let target = rule.map_or(&link.url, |rule| &rule.long_url);

    if link.forward_query && !visit.query().is_empty() {
        add_parameters(target, visit.query())
    } else {
        target.clone()
    }
}

/// Adds the parameters of `query` that `target` does not have.
///
/// Anybody can append a query to a short URL, so a visit must not be able to turn the target's
/// `?to=alice` into `?to=mallory`. Parameters are copied without re-encoding them, because some
/// sites sign their exact spelling.
fn add_parameters(target: &str, query: &str) -> String {
    let Ok(mut url) = Url::parse(target) else { return target.to_owned() };
    let own = url.query().unwrap_or_default();
    let taken: HashSet<_> = names(own).collect();

    let added = query.split('&').filter(|pair| names(pair).all(|name| !taken.contains(&name)));
    let pairs: Vec<_> = [own].into_iter().chain(added).filter(|pair| !pair.is_empty()).collect();
    let query = pairs.join("&");

    url.set_query(Some(&query).filter(|query| !query.is_empty()).map(String::as_str));
    url.into()
}

/// Returns the normalized names of the parameters in a query. Spellings that common servers treat
/// as the same name become equal, such as `to`, `TO`, `t%6F`, `to[]`, `[to]`, and a `to` after a
/// semicolon.
fn names(query: &str) -> impl Iterator<Item = String> {
    let pairs = query.split(';').flat_map(|part| form_urlencoded::parse(part.as_bytes()));
    pairs.flat_map(|(name, _)| {
        // Normalize as PHP does, which cuts a name off at a NUL byte, and turns dots, spaces, and
        // an unclosed bracket into underscores.
        let whole = name.split('\0').next().unwrap_or_default();
        let base =
            whole.trim_start_matches(['[', ']']).split(['[', ']']).next().unwrap_or_default();
        [whole, base].map(|name| name.trim().to_lowercase().replace(['.', ' ', '['], "_"))
    })
}
