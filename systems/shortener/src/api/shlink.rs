//! Version 3 of the REST API of Shlink, another URL shortener. We implement this API so that
//! Shlink's clients work. Our own page for managing links uses it, too.

mod domains;
mod edit;
mod error;
mod links;
mod parameters;
mod search;
mod tags;
mod visits;

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state, map_request_with_state, map_response};
use axum::response::Response;
use common::routes::{Route, Routes, any, delete, get, patch, post, put};
use http::StatusCode;
use serde_json::json;
use tower_http::cors::CorsLayer;
use voussoir::breaker::Bulkhead;

use super::caller::{Caller, KEY_HEADER};
use super::{REPORT, WRITE};
use crate::app::App;
use crate::error::Result;
use error::{Answer, problem};

/// The version of Shlink that we report to clients. If we claimed 4.3 or later, the clients would
/// offer redirect rules based on the visitor's location, which we do not support.
const VERSION: &str = "4.2.0";

pub(super) fn routes(app: &Arc<App>) -> Routes<Arc<App>> {
    let api = team_routes()
        .route_layer(map_request_with_state(Arc::clone(app), authorize))
        .route("/health", get(health));

    // Answer all other paths below `/rest` with 404. Otherwise, they would match `/{*code}`, and be
    // counted as visits to a missing link (orphan visits).
    let unknown = || any(async || StatusCode::NOT_FOUND);
    Routes::new()
        .nest("/rest/v3", api)
        .route("/rest/health", get(health))
        .route("/rest", unknown())
        .route("/rest/", unknown())
        .route("/rest/{*path}", unknown())
        .route_layer(map_response(error::as_json))
        // Allow calls from any origin. That is safe because the API needs the key in a header,
        // which browsers never add on their own.
        .route_layer(CorsLayer::very_permissive())
}

fn team_routes() -> Routes<Arc<App>> {
    // Run at most two reports (the routes wrapped in `report`) at a time, because a search can scan
    // a whole table. That leaves half of SQLite's read connections free for redirects.
    let reports = Bulkhead::builder(2).queue(64, Duration::from_secs(10)).build();
    let report = |route: Route<_>| {
        route.cost(REPORT).layer(from_fn_with_state(reports.clone(), with_permit))
    };

    Routes::new()
        .route("/short-urls", [report(get(search::list)), post(edit::create).cost(WRITE)])
        .route(
            "/short-urls/{code}",
            [get(links::show), patch(edit::edit).cost(WRITE), delete(links::delete).cost(WRITE)],
        )
        .route(
            "/short-urls/{code}/redirect-rules",
            [get(links::rules), post(links::set_rules).cost(WRITE)],
        )
        .route(
            "/short-urls/{code}/visits",
            [report(get(visits::of_link)), report(delete(visits::delete_of_link))],
        )
        .route("/visits", report(get(visits::overview)))
        .route(
            "/visits/orphan",
            [report(get(visits::orphans)), report(delete(visits::delete_orphans))],
        )
        .route("/visits/non-orphan", report(get(visits::of_all_links)))
        .route(
            "/tags",
            [
                report(get(tags::list)),
                put(tags::rename).cost(WRITE),
                delete(tags::delete).cost(WRITE),
            ],
        )
        .route("/tags/stats", report(get(tags::statistics)))
        .route("/tags/{tag}/visits", report(get(visits::of_tag)))
        .route("/domains", get(domains::list))
        .route("/domains/redirects", patch(domains::edit).cost(WRITE))
        .route("/domains/{domain}/visits", report(get(visits::of_domain)))
        .route("/mercure-info", get(mercure))
}

async fn with_permit(
    State(bulkhead): State<Bulkhead>,
    request: Request,
    next: Next,
) -> Result<Response> {
    let _permit = bulkhead.acquire_async().await?;
    Ok(next.run(request).await)
}

/// Rejects requests without the API key.
async fn authorize(caller: Caller, request: Request) -> Result<Request> {
    if !caller.is_team {
        let (name, detail) = if caller.app.options.api_key.is_none() {
            ("invalid-api-key", "Start the service with --api-key to manage links.")
        } else if request.headers().contains_key(KEY_HEADER) {
            ("invalid-api-key", "The key is wrong.")
        } else {
            ("missing-authentication", "Expected the header X-Api-Key.")
        };
        return Err(problem(StatusCode::UNAUTHORIZED, name, detail));
    }

    // Answer 404 for a path with a NUL character. Nothing that we store has NUL in its name, and
    // PostgreSQL would reject the query.
    if request.uri().path().contains("%00") {
        return Err(error::not_found("short-url"));
    }
    Ok(request)
}

async fn health(State(app): State<Arc<App>>) -> Answer {
    app.db.now().await?;
    Ok(Json(json!({ "status": "pass", "version": VERSION })))
}

async fn mercure() -> Answer {
    let detail = "This service sends no live updates.";
    Err(problem(StatusCode::NOT_IMPLEMENTED, "mercure-not-configured", detail))
}
