//! The requests of visitors.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, DefaultBodyLimit, Query, State};
use axum::response::IntoResponse;
use common::routes::{Routes, get, post};
use common::{Error, Page, Problem, origin, robots};
use http::header::{CACHE_CONTROL, CONTENT_TYPE, COOKIE, ORIGIN};
use http::{HeaderMap, Method, StatusCode};
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;
use tower_http::cors::CorsLayer;

use crate::app::{App, Person};
use crate::suggestions::with_spans;

/// The script that adds suggestions to a search box.
const WIDGET: &str = include_str!("page/widget.js");

static PAGE: LazyLock<Page> = LazyLock::new(|| {
    let (style, body) = (include_str!("page/style.css"), include_str!("page/body.html"));
    let page =
        Page::new("suggest", style, body, &[include_str!("page/script.js"), WIDGET].concat());
    page.with_head(include_str!("page/head.html"))
});

/// The number of earlier searches that count.
const MAX_RECENT: usize = 20;

/// The longest body: enough for this many searches in any script.
const MAX_BODY: usize = 16 << 10;

/// The time for which the page of a search waits for the database.
const PATIENCE: Duration = Duration::from_millis(200);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameters {
    /// The text in the search box.
    q: String,
    /// Whether the person has picked a suggestion.
    picked: bool,
    /// Earlier searches of this person.
    recent: Vec<String>,
    /// The cookie of this person. It belongs to the website, so browsers do not send it to another host.
    person: String,
}

impl Parameters {
    /// Reads JSON with any content type, because `text/plain` saves browsers a preflight request.
    fn parse(body: &[u8]) -> Result<Self, Problem> {
        let invalid =
            |error| Problem::new(StatusCode::BAD_REQUEST, "invalid-json", format!("{error}"));
        serde_json::from_slice(body).map_err(invalid)
    }
}

pub(crate) fn routes(app: &App) -> Routes<Arc<App>> {
    let script =
        [(CONTENT_TYPE, "text/javascript; charset=utf-8"), (CACHE_CONTROL, "max-age=3600")];
    Routes::new()
        .route("/", get(async || PAGE.clone()))
        .route("/suggest.js", get((script, WIDGET)))
        .route("/complete", post(complete))
        .route("/suggest", get(suggest))
        .route("/opensearch.xml", get(description))
        .route("/search", [get(results), post(search)])
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .layer(
            CorsLayer::new().allow_origin(app.options.origin.clone()).allow_headers([CONTENT_TYPE]),
        )
}

/// Answers the script. The earlier searches are in the body, so that proxies do not log them.
async fn complete(app: State<Arc<App>>, body: Bytes) -> Result<impl IntoResponse, Problem> {
    let Parameters { q, mut recent, .. } = Parameters::parse(&body)?;
    recent.truncate(MAX_RECENT);
    Ok(Json(json!({ "suggestions": app.suggestions.complete(&q, &recent, with_spans) })))
}

/// Answers browsers and other clients, as the suggestions extension of OpenSearch defines it.
async fn suggest(app: State<Arc<App>>, Query(typed): Query<Parameters>) -> impl IntoResponse {
    let suggestions = app.suggestions.complete(&typed.q, &[], |hit| hit.display());
    ([(CONTENT_TYPE, "application/x-suggestions+json")], Json((typed.q, suggestions)))
}

/// Describes the system to browsers, with the address that they use.
async fn description(headers: HeaderMap) -> Result<impl IntoResponse, Problem> {
    let Some(origin) = origin::own(&headers) else {
        let detail = "The header `Host` is missing or invalid.";
        return Err(Problem::new(StatusCode::BAD_REQUEST, "suggest:invalid-host", detail));
    };
    let description = include_str!("page/opensearch.xml").replace("ORIGIN", &origin);
    Ok(([(CONTENT_TYPE, "application/opensearchdescription+xml")], description))
}

/// Stores a search that the script reports. The visitor does not wait for the answer.
async fn search(
    app: State<Arc<App>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, Problem> {
    let is_allowed = headers.get(ORIGIN).is_some_and(|origin| app.options.origin.contains(origin));
    if origin::is_foreign(&headers) && !is_allowed {
        return Err(Problem::cross_site());
    }
    count(&app, peer, &headers, Parameters::parse(&body)?).await.map_err(Problem::unavailable)?;
    Ok(StatusCode::NO_CONTENT)
}

/// Shows the page of a search. A real system would show results.
async fn results(
    app: State<Arc<App>>,
    ConnectInfo(peer): ConnectInfo<SocketAddr>,
    (method, headers): (Method, HeaderMap),
    Query(search): Query<Parameters>,
) -> Page {
    // Any page can make its visitors send a `GET`, so only searches from the address bar count here.
    if method == Method::GET && headers.get("sec-fetch-site").is_some_and(|site| site == "none") {
        let cookies = headers.get(COOKIE).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let person = cookies.split("; ").find_map(|cookie| cookie.strip_prefix("suggest="));
        let search = Parameters { person: person.unwrap_or_default().to_owned(), ..search };
        if let Ok(Err(error)) = timeout(PATIENCE, count(&app, peer, &headers, search)).await {
            tracing::warn!(%error, "cannot count a search");
        }
    }
    PAGE.clone()
}

async fn count(
    app: &App,
    peer: SocketAddr,
    headers: &HeaderMap,
    search: Parameters,
) -> Result<(), Error> {
    if robots::is_automatic(headers) {
        return Ok(());
    }
    let address = app.clients.address(Some(peer.ip()), headers).unwrap_or(peer.ip());
    let person =
        Person { cookie: search.person, address: app.clients.network(address).to_string() };
    app.add(&search.q, &person, search.picked).await
}
