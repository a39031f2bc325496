//! The two ways in which a search arrives: the search box script reports it, or a user types it
//! into the browser's address bar.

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

/// How long the results page waits for the search to be stored.
const PATIENCE: Duration = Duration::from_millis(200);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Search {
    q: String,
    /// Whether the user has picked a suggestion.
    picked: bool,
    /// The user's cookie. The script sends it in the body, because the cookie belongs to the
    /// website that embeds the search box, so browsers would not send it to our host.
    user: String,
}

/// Stores a search that the script reports, unless the request looks automated. The user does not
/// wait for the response.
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

/// Shows the results page for a search. This demo has no results, so it shows the home page.
pub(super) async fn results(
    app: State<Arc<App>>,
    client: ClientInfo,
    method: Method,
    headers: HeaderMap,
    Query(search): Query<Search>,
) -> Page {
    // Count only searches that were typed into the address bar. Otherwise, any website could make a
    // phrase look popular by having its visitors send this `GET`.
    let is_typed = headers.get("sec-fetch-site").is_some_and(|site| site == "none");
    if method == Method::GET && is_typed && !bots::is_automatic(&headers) {
        let cookie = client.cookie("suggest").unwrap_or_default();
        let user = User { cookie, network: client.network() };

        // Ignore errors and timeouts, because showing the page matters more than counting the
        // search.
        _ = timeout(PATIENCE, app.searches.add(&search.q, user, search.picked)).await;
    }
    pages::HOME.clone()
}
