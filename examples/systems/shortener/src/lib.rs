//! A URL shortener built with voussoir.
//!
//! A redirect takes this way through the code:
//!
//! 1. `redirect` finds the link of the code: in `memory`, or else in the `tables`.
//! 2. `link` chooses the target by its `rules`, and adds the parameters of the `visit`.
//! 3. `clicks` notes the click, and stores it later with many others.
//!
//! A new link takes this way:
//!
//! 1. `shorten` reads the request, and `check` its texts. `shlink` does the same for the team page and
//!    for clients of Shlink. `repeats` answers a `POST /shorten` that has arrived before.
//! 2. `links` takes the next of the `codes`, and returns when the link is on the disk.

#![forbid(unsafe_code)]

mod app;
mod check;
mod clicks;
mod codes;
mod domains;
mod link;
mod links;
mod memory;
mod options;
mod orphan;
mod page;
mod redirect;
mod repeats;
mod rules;
mod shlink;
mod shorten;
mod statistics;
mod tables;
mod visit;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::middleware::{map_request_with_state, map_response};
use axum::routing::{get, post};
use common::{Error, Metrics, Objective, Running, Server, Shutdown, guard};
use voussoir::ratelimit::RateLimiter;
use voussoir::tower::RateLimitLayer;

use app::App;
pub use options::Options;

/// Redirects that take less feel immediate.
const OBJECTIVE: Objective = Objective { share: 0.999, within: Duration::from_millis(100) };

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the address or the database is not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let shutdown = Shutdown::default();
    let app = Arc::new(App::open(options, &shutdown).await?);
    shutdown.spawn(Arc::clone(&app).run());

    let clients = app.clients.clone();
    let limits = RateLimitLayer::new(RateLimiter::new(app.options.limit)).clients(clients.clone());
    let once = post(shorten::shorten).layer(repeats::layer(Arc::clone(&app)).await?);
    // Origin and key are checked first, so that other sites and strangers cannot use up the limit of an address.
    let admit = map_request_with_state(Arc::clone(&app), shorten::admit);
    let shorten = Router::new()
        .route("/shorten", once.layer((admit, limits, map_response(repeats::explain))));
    let router = Router::new()
        .route("/", get(redirect::home))
        .route("/team", get(async || page::TEAM.clone()))
        .route("/robots.txt", get(redirect::robots))
        .route("/{*code}", get(redirect::answer))
        .with_state(Arc::clone(&app))
        .merge(shlink::routes(Arc::clone(&app)));
    let router = guard::same_origin(shorten.into()).with_state(Arc::clone(&app)).merge(router);
    let metrics = Metrics::new("shortener", OBJECTIVE);
    let server = Server::new(&app.options.service.server).metrics(&metrics);
    let running = server.start(app.options.service.listen(7100), router, shutdown).await?;
    Ok(running.at_stop(async move {
        app.clicks.flush().await;
        tracing::info!("{metrics}");
    }))
}
