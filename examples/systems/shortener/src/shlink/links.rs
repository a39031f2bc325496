//! One link: its JSON, its rules, and its deletion.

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
use crate::app::{App, Context};
use crate::check::{at_most, invalid};
use crate::link::{Link, name};
use crate::rules::Rule;
use crate::tables::reports::Filter;

/// The most conditions in all rules of a link. Each visit may check all of them.
const MAX_CONDITIONS: usize = 100;

/// The link that the path and the parameter `domain` name, and the number of its clicks.
pub(super) struct Named(pub(super) Link, pub(super) i64);

impl Named {
    pub(super) async fn find(app: &App, name: &str) -> Answer<Self> {
        let found = app.reports.links(&Filter::new("name = ?", name), "").await?.pop();
        found.map(|(link, clicks)| Self(link, clicks)).ok_or_else(|| not_found("short-url"))
    }
}

impl FromRequestParts<Arc<App>> for Named {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Answer<Self> {
        let code = Path::<String>::from_request_parts(parts, app).await;
        let domain = Parameters::from_request_parts(parts, app).await?.take_all("domain").concat();
        let domain = Context::from_request_parts(parts, app).await?.domain(&domain)?;
        Self::find(app, &name(&code.map_err(|_| not_found("short-url"))?, &domain)).await
    }
}

pub(super) async fn show(context: Context, Named(link, clicks): Named) -> Json<Value> {
    Json(describe(&context, &link, clicks))
}

pub(super) async fn delete(context: Context, Named(link, _): Named) -> Answer<StatusCode> {
    context.app.links.change(link.name(), |_| None).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn rules(Named(link, _): Named) -> Json<Value> {
    Json(json!({ "defaultLongUrl": link.url, "redirectRules": link.rules }))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rules {
    redirect_rules: Vec<Rule>,
}

pub(super) async fn set_rules(context: Context, Named(link, _): Named, new: Json<Rules>) -> Answer {
    let mut new = new.0.redirect_rules;
    let mut conditions = new.iter().flat_map(|rule| &rule.conditions);
    at_most(MAX_CONDITIONS, conditions.clone().count().max(new.len()), "conditions")?;
    if let Some(condition) = conditions.find(|condition| !condition.is_valid()) {
        return Err(invalid(format!("No visit can meet the condition {}.", json!(condition))));
    }
    for (priority, rule) in (1..).zip(&mut new) {
        (rule.priority, rule.long_url) = (priority, context.target(&rule.long_url)?);
    }
    let apply = |link| Link { rules: new, by_team: true, ..link };
    context.app.links.change(link.name(), |link| link.map(apply)).await?;
    Ok(rules(Named::find(&context.app, &link.name()).await?).await)
}

pub(super) fn describe(context: &Context, link: &Link, clicks: i64) -> Value {
    let (since, until) = (link.starts_at.and_then(date), link.expires_at.and_then(date));
    json!({
        "shortCode": link.code,
        "shortUrl": context.short_url(link),
        "longUrl": link.url,
        "dateCreated": date(link.created_at),
        "visitsSummary": summary(clicks),
        "meta": { "validSince": since, "validUntil": until, "maxVisits": link.max_clicks },
        "domain": (!link.domain.is_empty()).then_some(&link.domain),
        "title": (!link.title.is_empty()).then_some(&link.title),
        "tags": link.tags,
        "crawlable": link.crawlable,
        "forwardQuery": link.forward_query,
        "hasRedirectRules": !link.rules.is_empty(),
    })
}

/// Describes a number of clicks. The visits of robots are not stored.
pub(super) fn summary(clicks: i64) -> Value {
    json!({ "total": clicks, "nonBots": clicks, "bots": 0 })
}

/// Returns a time in the only form that all clients can read.
pub(super) fn date(milliseconds: i64) -> Option<String> {
    Some(Timestamp::from_millisecond(milliseconds).ok()?.strftime("%FT%T+00:00").to_string())
}
