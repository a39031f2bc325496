//! The statistics of a link as a page and as JSON, and its QR code.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse, Response};
use common::Problem;
use common::store::StoreError;
use common::time::now;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use qrcode::QrCode;
use qrcode::render::svg::Color;
use serde_json::{Value, json};
use url::Url;

use crate::app::{App, Context};
use crate::check::invalid;
use crate::link::Link;
use crate::tables::reports::Filter;
use crate::visit::browser;

/// Answers with the statistics of a link. However many clients ask, one of them reads the database.
pub(crate) async fn answer(context: &Context, link: &Link) -> Result<Response, Problem> {
    context.admit()?;
    let app = &context.app;
    let clicks = app.statistics.get_or_load_async(&link.id, |id| clicks(Arc::clone(app), id)).await;
    // The statistics must not reveal a target that the redirect would refuse.
    let is_open = link.is_valid_at(now()) && link.max_clicks.is_none() && link.rules.is_empty();
    let answer = json!({
        "short_url": context.short_url(link),
        "url": (is_open || context.has_key).then_some(&link.url),
        "clicks": clicks.map_err(Problem::unavailable)?,
    });
    Ok(([(CACHE_CONTROL, "no-store")], Json(answer)).into_response())
}

/// Returns the clicks of a link in each of the last 24 hours, and where the last 1,000 came from.
async fn clicks(app: Arc<App>, link: String) -> Result<Value, StoreError> {
    let filter = Filter::new("link = ?", link);
    let hours = BTreeMap::from_iter(app.reports.hours(&filter).await?);
    let clicks = app.reports.clicks(&filter, "limit 1000").await?;
    Ok(json!({
        "total": hours.values().sum::<i64>(),
        "hours": (0..24).rev().map(|ago| *hours.get(&ago).unwrap_or(&0)).collect::<Value>(),
        "referrers": top(clicks.iter().map(|click| site(&click.referrer))),
        "agents": top(clicks.iter().map(|click| browser(&click.agent).to_owned())),
        "networks": clicks.iter().map(|click| &click.network).collect::<HashSet<_>>().len(),
    }))
}

/// Answers with a QR code.
pub(crate) fn qr_code(text: &str) -> Result<Response, Problem> {
    let code =
        QrCode::new(text).map_err(|error| invalid(format!("No QR code for {text}: {error}.")))?;
    let svg = code.render::<Color<'_>>().min_dimensions(240, 240).build();
    // Not for shared caches, because the text depends on headers of the request.
    let headers = [(CONTENT_TYPE, "image/svg+xml"), (CACHE_CONTROL, "private, max-age=86400")];
    Ok((headers, svg).into_response())
}

/// Returns the five most frequent names.
fn top(names: impl Iterator<Item = String>) -> Vec<(String, i64)> {
    let mut counts = BTreeMap::new();
    for name in names {
        *counts.entry(name).or_insert(0) += 1;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| Reverse(*count));
    counts.truncate(5);
    counts
}

/// Returns the host of a referrer.
fn site(referrer: &str) -> String {
    let url = Url::parse(referrer).ok();
    url.as_ref().and_then(Url::host_str).unwrap_or("direct").to_owned()
}
