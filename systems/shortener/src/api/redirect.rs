//! The redirect at `GET /{code}`, and its companions: `/{code}+` (the statistics page),
//! `/{code}.json` (the statistics as JSON), and `/{code}.svg` (a QR code). This module also handles
//! visits that match no link.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use common::{Problem, time};
use http::StatusCode;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE, LOCATION};
use serde_json::json;

use super::caller::Caller;
use super::pages;
use crate::app::App;
use crate::error::Result;
use crate::link::{self, Domain, Link, LinkName};
use crate::orphan::Orphan;
use crate::visit::Visit;
use crate::{db, target};

/// The longest time, in seconds, for which browsers are allowed to cache a permanent redirect.
/// During that time, we cannot count their clicks, and they do not notice if the link changes.
const MAX_AGE: i64 = 24 * 3600;

pub(super) async fn answer(
    State(app): State<Arc<App>>,
    Path(path): Path<String>,
    visit: Visit,
) -> Result<Response> {
    // Ignore trailing slashes, which users and programs often add.
    let path = path.trim_end_matches('/');
    let (code, suffix) = path.split_at(path.find(['+', '.']).unwrap_or(path.len()));
    if !link::is_code(code) || !["", "+", ".json", ".svg"].contains(&suffix) {
        return Ok(missing(&app, &visit, Orphan::Path, StatusCode::NOT_FOUND));
    }

    let Some(link) = find(&app, code, &visit.domain).await? else {
        return Ok(missing(&app, &visit, Orphan::Code, StatusCode::NOT_FOUND));
    };

    let caller = || Caller::new(Arc::clone(&app), &visit.headers, &visit.client);
    match suffix {
        "+" => Ok(pages::STATISTICS.clone().into_response()),
        ".json" => statistics(&caller()?, &link).await,
        ".svg" => qr_code(&app, caller()?.short_url(&link)).await,
        _ => redirect(&app, &link, &visit).await,
    }
}

pub(super) async fn home(State(app): State<Arc<App>>, visit: Visit) -> Response {
    let page = if app.options.private { &pages::TEAM } else { &pages::HOME };
    count_orphan(&app, &visit, Orphan::Home).unwrap_or_else(|| (*page).clone().into_response())
}

/// Allows search engines to follow the links that are marked as crawlable.
pub(super) async fn robots(State(app): State<Arc<App>>, visit: Visit) -> Result<String> {
    let names = db::links::crawlable(&app.db, &visit.domain).await?;
    let allowed: Vec<_> = names.iter().map(|name| format!("Allow: /{}$\n", name.code())).collect();
    Ok(format!("User-agent: *\n{}Disallow: /\n", allowed.concat()))
}

/// Looks up a code on a domain, and falls back to the default domain. As in Shlink, the default
/// domain's links work on all domains.
async fn find(app: &App, code: &str, domain: &Domain) -> Result<Option<Arc<Link>>> {
    let link = app.cache.get(&LinkName::new(code, domain)).await?;
    if link.is_some() || domain.is_default() {
        return Ok(link);
    }
    app.cache.get(&LinkName::new(code, &Domain::DEFAULT)).await
}

async fn redirect(app: &App, link: &Link, visit: &Visit) -> Result<Response> {
    let now = time::now();
    if !link.has_started_at(now) {
        return Ok(missing(app, visit, Orphan::Code, StatusCode::NOT_FOUND));
    }
    if !link.is_valid_at(now) || !app.clicks.admit(link, visit).await? {
        return Ok(missing(app, visit, Orphan::Code, StatusCode::GONE));
    }

    let location = [(LOCATION, target::choose(link, visit))];
    if !link.permanent {
        return Ok((StatusCode::FOUND, location).into_response());
    }

    let max_age = link.expires_at.map_or(MAX_AGE, |end| MAX_AGE.min((end - now) / 1_000));
    let caching = [(CACHE_CONTROL, format!("private, max-age={max_age}"))];
    Ok((StatusCode::MOVED_PERMANENTLY, caching, location).into_response())
}

async fn statistics(caller: &Caller, link: &Link) -> Result<Response> {
    caller.admit()?;
    let clicks = caller.app.statistics.get(&link.id).await?;

    // Show the target URL to the public only if the link redirects every visitor to it. Otherwise,
    // the statistics would reveal the target despite the link's validity dates, click limit, or
    // redirect rules.
    let is_open =
        link.is_valid_at(time::now()) && link.max_clicks.is_none() && link.rules.is_empty();

    let body = json!({
        "short_url": caller.short_url(link),
        "url": (is_open || caller.is_team).then_some(&link.url),
        "created_at": link.created_at,
        "expires_at": link.expires_at,
        "clicks": *clicks,
    });
    Ok(([(CACHE_CONTROL, "no-store")], Json(body)).into_response())
}

async fn qr_code(app: &App, url: String) -> Result<Response> {
    let svg = app.qr_codes.draw(url).await?;

    // Forbid shared caching, because the encoded URL depends on request headers such as `Host`.
    let headers = [(CONTENT_TYPE, "image/svg+xml"), (CACHE_CONTROL, "private, max-age=86400")];
    Ok((headers, svg).into_response())
}

/// Responds to a visit that finds no usable link, with the configured redirect or else an error.
/// Browsers get the error as an HTML page, because they would display problem details as raw JSON.
fn missing(app: &App, visit: &Visit, orphan: Orphan, status: StatusCode) -> Response {
    if let Some(redirect) = count_orphan(app, visit, orphan) {
        return redirect;
    }

    let (name, title) = match status {
        StatusCode::GONE => ("shortener:expired", "This link has expired"),
        _ => ("shortener:unknown-code", "This link does not exist"),
    };

    if visit.header(ACCEPT).contains("text/html") {
        return (status, pages::notice(title)).into_response();
    }
    Problem::new(status, name, format!("{title}.")).into_response()
}

/// Counts a visit that matches no link, and returns the redirect that the team has configured for
/// such visits, if any.
fn count_orphan(app: &App, visit: &Visit, orphan: Orphan) -> Option<Response> {
    app.clicks.count(&orphan.id(), &visit.domain, visit);

    let target = app.domains.redirect(&visit.domain, orphan);
    let target = target.or_else(|| app.domains.redirect(&Domain::DEFAULT, orphan))?;
    Some((StatusCode::FOUND, [(LOCATION, target)]).into_response())
}
