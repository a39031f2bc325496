//! A notification service built with voussoir.
//!
//! An event takes this way through the code:
//!
//! 1. `events` checks it, fills in its `templates`, and stores a `delivery` and a job for each channel.
//!    `publish` does the same for clients of ntfy.
//! 2. `work` runs the job. `plan` decides between an opt-out, a `digest`, `quiet` hours, and sending now.
//! 3. `providers` sends it through the first provider that works. `subscribe` streams in-app messages.
//! 4. `callbacks` stores what became of it.

#![forbid(unsafe_code)]

mod app;
mod callbacks;
mod delivery;
mod digest;
mod events;
mod ntfy;
mod operators;
mod options;
mod people;
mod person;
mod plan;
mod problems;
mod providers;
mod publish;
mod quiet;
mod subscribe;
mod tables;
mod templates;
mod work;

use std::sync::Arc;
use std::time::Duration;

use axum::extract::DefaultBodyLimit;
use axum::middleware::map_response;
use common::routes::{Routes, get, post, put};
use common::{Error, Metrics, Objective, Page, Running, Server, Store, accounts, jobs};

pub use options::Options;

use app::App;

/// Senders wait only until their event is on the disk.
const OBJECTIVE: Objective = Objective { share: 0.999, within: Duration::from_millis(200) };

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option or a provider is invalid, or if the address, the database, or Redis is
/// not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let schemas = &[jobs::SCHEMA, accounts::SCHEMA, tables::SCHEMA];
    let store = Store::open(&options.service.store("notify")?, schemas).await?;
    let app = Arc::new(App::new(options, store).await?);
    let welcome = app.accounts.set_up(&app.options.accounts).await?;

    let page = Page::new(
        "Notifications",
        include_str!("page/home.css"),
        include_str!("page/home.html"),
        include_str!("page/home.js"),
    )
    .with_head(accounts::SIGN_IN);
    let router = Routes::new()
        .route("/", [get(async || page), post(publish::json), put(publish::json)])
        .route("/events", post(events::post))
        .route("/callbacks/{provider}", post(callbacks::post))
        .route("/{topic}", [post(publish::text), put(publish::text)])
        .route("/{topic}/{format}", get(subscribe::stream).stream())
        .merge(people::routes())
        .merge(operators::routes())
        .merge(app.jobs.routes())
        .layer((map_response(problems::name_body_limit), DefaultBodyLimit::max(problems::MAX_BODY)))
        .with_state(Arc::clone(&app));
    let metrics = Metrics::new("notify", OBJECTIVE);
    let server = Server::new(&app.options.service.server)
        .metrics(&metrics)
        .accounts(&app.accounts)
        .needs("database", common::db::all_up);
    let running =
        server.start(app.options.service.listen(7400), router, app.shutdown.clone()).await?;
    work::start(&app);
    welcome.print(running.address());
    Ok(running.at_stop(async move { tracing::info!("{metrics}") }))
}
