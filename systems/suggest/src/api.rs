//! The HTTP API. A handler validates its request, calls the domain logic, and serializes the
//! result.
//!
//! The server gives each route a rate limit and a fair share for each client. A route can declare
//! how much a request counts against the rate limit. The default is 1, which is what an
//! autocomplete request (one keystroke) costs. Autocomplete requests and reported searches also
//! pass through the layers in `load_shedding`.

mod complete;
mod load_shedding;
mod moderation;
mod pages;
mod search;

use std::sync::Arc;

use common::Problem;
use common::problem::invalid_json;
use common::routes::{Routes, get, post};
use http::header::CONTENT_TYPE;
use serde::de::DeserializeOwned;
use tower_http::cors::CorsLayer;

use crate::app::App;

/// The rate limit cost of a search, which can wait for a database commit. An autocomplete request
/// costs 1.
const WRITE: u32 = 2;

/// The maximum size of a request body. It is enough for a query and 20 earlier searches in any
/// writing system.
const MAX_BODY: u64 = 16 << 10;

pub(crate) fn routes(app: &Arc<App>) -> Routes {
    let cors =
        CorsLayer::new().allow_origin(app.options.origin.clone()).allow_headers([CONTENT_TYPE]);

    // Use separate bulkheads, so that searches that wait for the database cannot take permits away
    // from keystrokes.
    let keystrokes = load_shedding::layers(&app.options.service.server);
    let searches = load_shedding::layers(&app.options.service.server);
    let complete = post(complete::for_widget).max_body(MAX_BODY).bulkhead(keystrokes.clone());
    let report = post(search::report).cost(WRITE).max_body(MAX_BODY).bulkhead(searches);

    Routes::new()
        .route("/", get(async || pages::HOME.clone()))
        .route("/suggest.js", get(pages::widget))
        .route("/opensearch.xml", get(pages::description))
        .route("/complete", complete)
        .route("/suggest", get(complete::for_opensearch).bulkhead(keystrokes))
        .route("/search", [get(search::results).cost(WRITE), report])
        .layer(cors)
        .merge(moderation::routes(app))
        .with_state(Arc::clone(app))
}

/// Parses a JSON body, whatever its content type. That lets browsers send it as `text/plain`, which
/// needs no CORS preflight request.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    serde_json::from_slice(body).map_err(|error| invalid_json(&error))
}
