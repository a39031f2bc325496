//! A news feed for Mastodon clients, built with voussoir.
//!
//! A post takes this way through the code:
//!
//! 1. `api::caller` finds the author, and `api::publish` checks the post.
//! 2. `tables::publish` stores it, and decides between push and pull.
//! 3. `work` runs the job that pushes it, with the statements of `tables::timelines`.
//!
//! A page of the feed takes this way:
//!
//! 1. `tables::lists` merges the reader's timeline with the posts that are pulled.
//! 2. `ranking` sorts the ids, if the reader asks for that.
//! 3. `api::entities` turns them into Mastodon's JSON, through the caches of `app`.

#![forbid(unsafe_code)]

mod api;
mod app;
mod console;
mod demo;
mod error;
mod ids;
mod options;
mod ranking;
mod tables;
mod work;

use std::sync::Arc;
use std::time::Duration;

use common::{Error, Metrics, Objective, Running, Server, Shutdown};

use app::App;
pub use options::Options;
use tables::Tables;

const OBJECTIVE: Objective = Objective { share: 0.999, within: Duration::from_millis(500) };

/// The time for one statement that inserts the users or the posts of the demo.
const DEMO_TIMEOUT: Duration = Duration::from_mins(10);

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the address or a server is not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let app = Arc::new(App::open(&options).await?);
    let welcome = app.accounts.set_up(&options.accounts).await?;
    if let Some(followers) = options.pull_from {
        app.tables.set_pull_from(followers).await?;
    }
    if !options.accounts.no_demo {
        let people = options.people.into();
        let bulk = Tables(app.tables.0.db().with_timeout(DEMO_TIMEOUT).into());
        bulk.write(move |write| Box::pin(demo::fill(write, people))).await?;
    }
    if options.rebuild {
        work::rebuild(&app).await?;
    }

    let routes = api::routes().merge(console::routes()).with_state(Arc::clone(&app));
    let mut registry = common::process::registry();
    app.register_metrics(&mut registry);
    let metrics = Metrics::with_registry(registry, "feed", OBJECTIVE);
    // Clients of Mastodon rely on `/api/v1/instance/`.
    let server = Server::new(&options.service.server)
        .metrics(&metrics)
        .accounts(&app.accounts)
        .needs("database", common::db::all_up)
        .ignore_trailing_slash();
    let shutdown = Shutdown::default();
    let running = server.start(options.service.listen(7900), routes, shutdown.clone()).await?;
    work::start(&app, &shutdown);
    welcome.print(running.address());
    Ok(running.at_stop(async move {
        app.flush().await;
        app.ids.release().await;
        tracing::info!("{metrics}");
    }))
}
