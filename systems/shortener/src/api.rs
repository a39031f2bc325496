//! The HTTP API. A handler validates its request, calls the domain logic or a query, and builds the
//! response.
//!
//! The shared server code applies a rate limit to each route, and gives each client a fair share. A
//! route can declare how many rate limit tokens a request costs. A redirect costs 1.

mod caller;
mod idempotency;
mod pages;
mod redirect;
mod shlink;
mod shorten;
mod validate;

use std::sync::Arc;

use common::Error;
use common::routes::{Routes, get};

use crate::app::App;

/// The rate limit tokens that a request costs if it waits for a database commit.
const WRITE: u32 = 2;

/// The rate limit tokens that a request costs if it reads many rows.
const REPORT: u32 = 10;

pub(crate) fn routes(app: &Arc<App>) -> Result<Routes, Error> {
    let routes = Routes::new()
        .route("/", get(redirect::home))
        .route("/team", get(async || pages::TEAM.clone()))
        .route("/robots.txt", get(redirect::robots).cost(REPORT))
        .route("/{*code}", get(redirect::answer))
        .merge(shorten::routes(app)?)
        .merge(shlink::routes(app));
    Ok(routes.with_state(Arc::clone(app)))
}
