//! The routes that show or delete a single link, and that read or set its redirect rules.

use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequestParts, Path};
use common::Problem;
use http::StatusCode;
use http::request::Parts;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use super::error::{Answer, not_found};
use super::parameters::Parameters;
use crate::api::caller::Caller;
use crate::api::validate::at_most;
use crate::app::App;
use crate::db;
use crate::db::search::CountedLink;
use crate::error::{Result, invalid};
use crate::link::{Link, LinkName};
use crate::rules::Rule;

/// The maximum total number of conditions in a link's rules. It is limited because each visit may
/// have to check all of them.
const MAX_CONDITIONS: usize = 100;

/// Extracts the link identified by the code in the path and the `domain` query parameter.
impl FromRequestParts<Arc<App>> for CountedLink {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self> {
        let caller = Caller::from_request_parts(parts, app).await?;
        let code = Path::<String>::from_request_parts(parts, app).await;
        let code = code.map_err(|_| not_found("short-url"))?;

        let mut parameters = Parameters::from_request_parts(parts, app).await?;
        let domain = caller.domain(&parameters.take_all("domain").concat())?;
        find(app, &LinkName::new(&code, &domain)).await
    }
}

/// Looks up a link in the database. This bypasses the cache, so that API users immediately see
/// their own changes on every node.
pub(super) async fn find(app: &App, name: &LinkName) -> Result<CountedLink> {
    db::search::find(&app.db, name).await?.ok_or_else(|| not_found("short-url"))
}

pub(super) async fn show(caller: Caller, found: CountedLink) -> Json<Value> {
    Json(describe(&caller, &found))
}

pub(super) async fn delete(caller: Caller, found: CountedLink) -> Result<StatusCode> {
    caller.app.links.change(&found.link.name(), |_| None).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn rules(CountedLink { link, .. }: CountedLink) -> Json<Value> {
    Json(json!({ "defaultLongUrl": link.url, "redirectRules": link.rules }))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rules {
    redirect_rules: Vec<Rule>,
}

pub(super) async fn set_rules(
    caller: Caller,
    found: CountedLink,
    Json(new): Json<Rules>,
) -> Answer {
    let new = validate_rules(&caller, new.redirect_rules)?;
    let name = found.link.name();

    let apply = |link| Link { rules: new, by_team: true, ..link };
    caller.app.links.change(&name, |link| link.map(apply)).await?;
    Ok(rules(find(&caller.app, &name).await?).await)
}

fn validate_rules(caller: &Caller, mut rules: Vec<Rule>) -> Result<Vec<Rule>> {
    let mut conditions = rules.iter().flat_map(|rule| &rule.conditions);
    at_most(MAX_CONDITIONS, conditions.clone().count().max(rules.len()), "conditions")?;
    if let Some(condition) = conditions.find(|condition| !condition.is_valid()) {
        return Err(invalid(format!("No visit can meet the condition {}.", json!(condition))));
    }

    for (priority, rule) in (1..).zip(&mut rules) {
        rule.priority = priority;
        rule.long_url = caller.target(&rule.long_url)?;
    }
    Ok(rules)
}

pub(super) fn describe(caller: &Caller, CountedLink { link, clicks }: &CountedLink) -> Value {
    json!({
        "shortCode": link.code,
        "shortUrl": caller.short_url(link),
        "longUrl": link.url,
        "dateCreated": date(link.created_at),
        "visitsSummary": summary(*clicks),
        "meta": {
            "validSince": link.starts_at.and_then(date),
            "validUntil": link.expires_at.and_then(date),
            "maxVisits": link.max_clicks,
        },
        "domain": (!link.domain.is_default()).then_some(&link.domain.0),
        "title": (!link.title.is_empty()).then_some(&link.title),
        "tags": link.tags,
        "crawlable": link.crawlable,
        "forwardQuery": link.forward_query,
        "hasRedirectRules": !link.rules.is_empty(),
    })
}

/// Returns Shlink's summary of a number of visits. `bots` is always 0, because visits by bots are
/// not counted, except on a link with a click limit, where they count as ordinary visits.
pub(super) fn summary(clicks: i64) -> Value {
    json!({ "total": clicks, "nonBots": clicks, "bots": 0 })
}

/// Formats a time for Shlink's clients, such as `2001-01-01T00:00:00+00:00`.
pub(super) fn date(milliseconds: i64) -> Option<String> {
    Some(Timestamp::from_millisecond(milliseconds).ok()?.strftime("%FT%T+00:00").to_string())
}
