//! The two ways in which a search arrives: the script reports it, or a user types it into the address bar.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Query, State};
use common::{ClientInfo, Page, Problem, bots, origin};
use http::header::ORIGIN;
use http::{HeaderMap, Method, StatusCode};
use serde::Deserialize;
use tokio::time::timeout;

use super::pages;
use crate::app::App;
use crate::searches::User;

/// How long the page of a search waits for the database.
const PATIENCE: Duration = Duration::from_millis(200);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Search {
    q: String,
    /// Whether the user has picked a suggestion.
    picked: bool,
    /// The cookie of the user. It belongs to the website, so browsers do not send it to another host.
    user: String,
}

/// Stores a search that the script reports. The user does not wait for the response.
pub(super) async fn report(
    app: State<Arc<App>>,
    client: ClientInfo,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, Problem> {
    let is_allowed = headers.get(ORIGIN).is_some_and(|origin| app.options.origin.contains(origin));
    if origin::is_foreign(&headers) && !is_allowed {
        return Err(Problem::cross_site());
    }

    let search: Search = super::parse(&body)?;
    if !bots::is_automatic(&headers) {
        let user = User { cookie: &search.user, network: client.network() };
        app.searches.add(&search.q, user, search.picked).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

/// Shows the page of a search. A real system would show results.
pub(super) async fn results(
    app: State<Arc<App>>,
    client: ClientInfo,
    method: Method,
    headers: HeaderMap,
    Query(search): Query<Search>,
) -> Page {
    // Any page can make its visitors send a `GET`, so only searches from the address bar count here.
    let is_typed = headers.get("sec-fetch-site").is_some_and(|site| site == "none");
    if method == Method::GET && is_typed && !bots::is_automatic(&headers) {
        let cookie = client.cookie("suggest").unwrap_or_default();
        let user = User { cookie, network: client.network() };

        // The page matters more than the count.
        _ = timeout(PATIENCE, app.searches.add(&search.q, user, search.picked)).await;
    }
    pages::HOME.clone()
}
