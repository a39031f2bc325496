//! The requests.

use std::net::SocketAddr;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use axum::extract::{ConnectInfo, Query, State};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::header::{CONTENT_TYPE, HOST};
use http::{HeaderMap, StatusCode, Uri};
use serde::Deserialize;
use serde_json::json;
use service::{Page, Problem};

use crate::app::App;
use crate::suggestions::with_spans;

static PAGE: LazyLock<Page> = LazyLock::new(|| {
    let (style, body) = (include_str!("page/style.css"), include_str!("page/body.html"));
    let page = Page::new("suggest", style, body, include_str!("page/script.js"));
    page.with_head(include_str!("page/head.html"))
});

/// The number of earlier searches that count.
const MAX_RECENT: usize = 20;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Parameters {
    /// The text in the search box.
    q: String,
    /// Whether the person has picked a suggestion.
    picked: bool,
    /// Earlier searches of this person, separated by `|`.
    recent: String,
}

/// Creates the routes.
pub(crate) fn routes(app: Arc<App>) -> Router {
    Router::new()
        .route("/", get(async || PAGE.clone()))
        .route("/complete", get(complete))
        .route("/suggest", get(suggest))
        .route("/opensearch.xml", get(description))
        .route("/search", get(search))
        .route("/block", post(command))
        .route("/unblock", post(command))
        .route("/rebuild", post(command))
        .with_state(app)
}

/// Answers the page.
async fn complete(
    State(app): State<Arc<App>>,
    Query(typed): Query<Parameters>,
) -> impl IntoResponse {
    let start = Instant::now();
    let recent: Vec<_> = typed.recent.split_terminator('|').take(MAX_RECENT).collect();
    let suggestions = app.suggestions.complete(&typed.q, &recent, with_spans);
    let micros = start.elapsed().as_micros() as u64;
    Json(json!({ "query": typed.q, "suggestions": suggestions, "micros": micros }))
}

/// Answers browsers and other clients, as the suggestions extension of OpenSearch defines it.
async fn suggest(
    State(app): State<Arc<App>>,
    Query(typed): Query<Parameters>,
) -> impl IntoResponse {
    let suggestions = app.suggestions.complete(&typed.q, &[], |hit| hit.display());
    ([(CONTENT_TYPE, "application/x-suggestions+json")], Json((typed.q, suggestions)))
}

/// Describes the system to browsers, with the address that they use.
async fn description(headers: HeaderMap) -> Result<impl IntoResponse, Problem> {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || ".-:[]".contains(c);
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let Some(host) = host.filter(|host| host.chars().all(is_safe)) else {
        let detail = "The header `Host` is missing or invalid.";
        return Err(Problem::new(StatusCode::BAD_REQUEST, "suggest:invalid-host", detail));
    };
    let is_secure = headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let origin = format!("{}://{host}", if is_secure { "https" } else { "http" });
    let description = include_str!("page/opensearch.xml").replace("ORIGIN", &origin);
    Ok(([(CONTENT_TYPE, "application/opensearchdescription+xml")], description))
}

/// Stores a search. A real system would also answer it.
async fn search(
    State(app): State<Arc<App>>,
    ConnectInfo(client): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    Query(search): Query<Parameters>,
) -> Result<Page, Problem> {
    // Other pages could make their visitors search.
    if headers.get("sec-fetch-site").is_none_or(|site| site != "cross-site") {
        let address = app.clients.address(Some(client.ip()), &headers);
        let person = address.map(|address| app.clients.network(address));
        let person = person.map(|person| person.to_string()).unwrap_or_default();
        app.add(&search.q, &person, search.picked).await?;
    }
    Ok(PAGE.clone())
}

/// Runs a command of the operator. The body contains the phrase.
async fn command(
    State(app): State<Arc<App>>,
    uri: Uri,
    headers: HeaderMap,
    phrase: String,
) -> Result<&'static str, Problem> {
    if !app.key.allows(&headers) {
        let detail = "Send the header `Authorization: Bearer KEY`. The key is in the data folder.";
        return Err(Problem::new(StatusCode::FORBIDDEN, "suggest:wrong-key", detail));
    }
    let done = match uri.path() {
        "/block" => app.block(&phrase, true).await,
        "/unblock" => app.block(&phrase, false).await,
        _ => app.rebuild_all().await,
    };
    match done {
        Ok(()) => Ok("done\n"),
        Err(error) => {
            let status = StatusCode::SERVICE_UNAVAILABLE;
            Err(Problem::new(status, "suggest:incomplete", error.to_string()))
        }
    }
}
