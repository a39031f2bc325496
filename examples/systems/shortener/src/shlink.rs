//! Version 3 of the REST API of Shlink, another URL shortener, so that its clients work. The team page uses it, too.

mod domains;
mod edit;
mod error;
mod links;
mod parameters;
mod search;
mod tags;
mod visits;

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::{map_request_with_state, map_response};
use axum::routing::{get, patch};
use axum::{Json, Router};
use common::Problem;
use http::StatusCode;
use serde_json::{Value, json};
use tower_http::cors::CorsLayer;

use crate::app::{App, Context};
use error::problem;

/// The version of Shlink that clients see. From 4.3 on, they offer rules by location.
const VERSION: &str = "4.2.0";

pub(crate) fn routes(app: Arc<App>) -> Router {
    let detail = "This service sends no live updates.";
    let mercure = problem(StatusCode::NOT_IMPLEMENTED, "mercure-not-configured", detail);
    let api = Router::new()
        .route("/short-urls", get(search::list).post(edit::create))
        .route("/short-urls/{code}", get(links::show).patch(edit::edit).delete(links::delete))
        .route("/short-urls/{code}/redirect-rules", get(links::rules).post(links::set_rules))
        .route("/short-urls/{code}/visits", get(visits::of_link).delete(visits::delete_of_link))
        .route("/visits", get(visits::overview))
        .route("/visits/orphan", get(visits::orphans).delete(visits::delete_orphans))
        .route("/visits/non-orphan", get(visits::of_all_links))
        .route("/tags", get(tags::list).put(tags::rename).delete(tags::delete))
        .route("/tags/stats", get(tags::statistics))
        .route("/tags/{tag}/visits", get(visits::of_tag))
        .route("/domains", get(domains::list))
        .route("/domains/redirects", patch(domains::edit))
        .route("/domains/{domain}/visits", get(visits::of_domain))
        .route("/mercure-info", get(async || mercure))
        .route_layer(map_request_with_state(Arc::clone(&app), authorize))
        .route("/health", get(health));
    let unknown = axum::routing::any(StatusCode::NOT_FOUND);
    Router::new()
        .nest("/rest/v3", api)
        .route("/rest/health", get(health))
        .route("/rest", unknown.clone())
        .route("/rest/", unknown.clone())
        .route("/rest/{*path}", unknown)
        .route_layer(map_response(error::as_json))
        // Any page may call the API: it needs the key, which browsers never add on their own.
        .route_layer(CorsLayer::very_permissive())
        .with_state(app)
}

async fn health(context: Context) -> Result<Json<Value>, Problem> {
    context.app.store.now().await?;
    Ok(Json(json!({ "status": "pass", "version": VERSION })))
}

/// Refuses requests without the API key.
async fn authorize(context: Context, request: Request) -> Result<Request, Problem> {
    let (name, detail) = match (request.headers().get("x-api-key"), &context.app.options.api_key) {
        // No name contains this character, and PostgreSQL refuses to look for it.
        _ if request.uri().path().contains("%00") => return Err(error::not_found("short-url")),
        _ if context.has_key => return Ok(request),
        (_, None) => ("invalid-api-key", "Start the service with --api-key to manage links."),
        (None, _) => ("missing-authentication", "Expected the header X-Api-Key."),
        (Some(_), _) => ("invalid-api-key", "The key is wrong."),
    };
    Err(problem(StatusCode::UNAUTHORIZED, name, detail))
}
