//! `GET /{code}`: the redirect, and what belongs to it: `/{code}+` (statistics), `/{code}.json` (the same
//! for programs), and `/{code}.svg` (a QR code). Also answers the visits that reach no link.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use common::Problem;
use common::time::now;
use http::StatusCode;
use http::header::{ACCEPT, CACHE_CONTROL, LOCATION};

use crate::app::{App, Context};
use crate::link::{Link, name};
use crate::orphan::{self, Orphan};
use crate::tables::reports::Filter;
use crate::visit::Visit;
use crate::{check, page, statistics};

/// The longest time for which browsers remember a permanent redirect, in seconds. They do not count
/// clicks meanwhile, and do not notice that the link was changed.
const REMEMBERED: i64 = 24 * 60 * 60;

pub(crate) async fn answer(
    State(app): State<Arc<App>>,
    Path(path): Path<String>,
    visit: Visit,
) -> Result<Response, Problem> {
    // People and programs often add a slash.
    let path = path.trim_end_matches('/');
    let (code, kind) = path.split_at(path.find(['+', '.']).unwrap_or(path.len()));
    if !check::is_code(code) || !["", "+", ".json", ".svg"].contains(&kind) {
        return Ok(missing(&app, &visit, &orphan::PATH, StatusCode::NOT_FOUND));
    }
    let link = match app.links.find(&name(code, &visit.domain)).await? {
        // The links of the default domain work on all domains.
        None if !visit.domain.is_empty() => app.links.find(code).await?,
        link => link,
    };
    let Some(link) = link else {
        return Ok(missing(&app, &visit, &orphan::CODE, StatusCode::NOT_FOUND));
    };
    let context = || Context::new(Arc::clone(&app), &visit.headers, visit.address);
    match kind {
        "+" => Ok(page::STATISTICS.clone().into_response()),
        ".json" => statistics::answer(&context()?, &link).await,
        ".svg" => statistics::qr_code(&context()?.short_url(&link)),
        _ => redirect(&app, &link, &visit).await,
    }
}

async fn redirect(app: &App, link: &Link, visit: &Visit) -> Result<Response, Problem> {
    let now = now();
    if link.starts_at.is_some_and(|start| now < start) {
        return Ok(missing(app, visit, &orphan::CODE, StatusCode::NOT_FOUND));
    }
    if !link.is_valid_at(now) || !app.clicks.admit(link, visit).await? {
        return Ok(missing(app, visit, &orphan::CODE, StatusCode::GONE));
    }
    let location = [(LOCATION, link.target(visit))];
    if !link.permanent {
        return Ok((StatusCode::FOUND, location).into_response());
    }
    let left = link.expires_at.map_or(REMEMBERED, |end| REMEMBERED.min((end - now) / 1_000));
    let cache = [(CACHE_CONTROL, format!("private, max-age={left}"))];
    Ok((StatusCode::MOVED_PERMANENTLY, cache, location).into_response())
}

pub(crate) async fn home(State(app): State<Arc<App>>, visit: Visit) -> Response {
    let page = if app.options.private { &page::TEAM } else { &page::HOME };
    elsewhere(&app, &visit, &orphan::HOME).unwrap_or_else(|| (*page).clone().into_response())
}

/// Allows search engines to follow the links that are marked as crawlable.
pub(crate) async fn robots(State(app): State<Arc<App>>, visit: Visit) -> Result<String, Problem> {
    let filter = Filter::new("crawlable = 1 and domain in (?, '')", &visit.domain);
    let links = app.reports.links(&filter, "limit 10000").await?;
    let allowed: Vec<_> =
        links.iter().map(|(link, _)| format!("Allow: /{}$\n", link.code)).collect();
    Ok(format!("User-agent: *\n{}Disallow: /\n", allowed.concat()))
}

/// Answers a visit of a missing link. Browsers get a page, because they would show a problem as JSON.
fn missing(app: &App, visit: &Visit, orphan: &Orphan, status: StatusCode) -> Response {
    let (name, title) = match status {
        StatusCode::GONE => ("shortener:expired", "This link has expired"),
        _ => ("shortener:unknown-code", "This link does not exist"),
    };
    let is_browser = visit.header(ACCEPT).contains("text/html");
    match elsewhere(app, visit, orphan) {
        Some(redirect) => redirect,
        None if is_browser => (status, page::notice(title)).into_response(),
        None => Problem::new(status, name, format!("{title}.")).into_response(),
    }
}

/// Counts a visit without a link, and returns the redirect that its domain has for it.
fn elsewhere(app: &App, visit: &Visit, orphan: &Orphan) -> Option<Response> {
    app.clicks.count(orphan.id, &visit.domain, visit);
    let domains = app.domains.all();
    let target = |domain: &str| domains.get(domain)?.get(orphan.setting)?.clone();
    let target = target(&visit.domain).or_else(|| target(""))?;
    Some((StatusCode::FOUND, [(LOCATION, target)]).into_response())
}
