//! A news feed for Mastodon clients, built with voussoir.
//!
//! Its design has eight ideas, and each of them is one file:
//!
//! 1. `publish`: one transaction stores a post, its notifications, and the job that delivers it.
//! 2. `fanout`: most posts are copied into the timelines of the followers (fan-out on write), but
//!    not a celebrity's.
//! 3. `timeline`: a page merges the reader's timeline with the posts that were not copied (fan-out
//!    on read).
//! 4. `ranking`: scores are pure functions, and a policy falls back to chronological order after a
//!    timeout.
//! 5. `cache`: lists hold only ids, and caches turn the ids into rows (hydration). A transaction
//!    invalidates the cached copies of the rows that it locks.
//! 6. `ids`: ids become visible in ascending order, so a client that polls with a cursor misses
//!    nothing.
//! 7. `rate_limit`: each user has one rate limit for writes, which all nodes share.
//! 8. `retention`: timelines keep the posts of the last two weeks, and uploaded files that belong
//!    to no post are deleted.
//!
//! `api` has Mastodon's protocol, and `db` has all SQL. To follow a new post, start in
//! `api/publish.rs`. To follow a page of the feed, start in `api/timelines.rs`.

#![forbid(unsafe_code)]

// The modules for the eight design ideas.
mod cache;
mod fanout;
mod ids;
mod publish;
mod ranking;
mod rate_limit;
mod retention;
mod timeline;

// Data types and smaller features.
mod demo;
mod follows;
mod media;
mod notification;
mod post;
mod reactions;
mod text;
mod user;

// The parts that most of the reference systems have.
mod api;
mod app;
mod db;
mod error;
mod options;

use std::sync::Arc;
use std::time::Duration;

use common::jobs::Jobs;
use common::{Error, Metrics, Objective, Running, Server, Shutdown};

use app::App;
pub use options::Options;

const OBJECTIVE: Objective = Objective { target: 0.999, within: Duration::from_millis(500) };

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the address or a server is not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let mut registry = common::process::registry();
    let app = Arc::new(App::open(&options, &mut registry).await?);
    let welcome = app.accounts.set_up(&options.accounts).await?;

    if let Some(followers) = options.pull_from {
        db::settings::set_pull_from(&app.db, followers).await?;
    }
    if !options.accounts.no_demo {
        demo::fill(&app.db, options.users).await?;
    }
    if options.rebuild {
        fanout::rebuild(&app.db).await?;
    }

    let shutdown = Shutdown::default();
    let metrics = Metrics::with_registry(registry, "feed", OBJECTIVE);
    let running = Server::new(&options.service.server)
        .metrics(&metrics)
        .accounts(&app.accounts)
        .needs("database", common::db::all_up)
        .rejection_response(api::rejection_response)
        // Some Mastodon clients add a trailing slash, as in `/api/v1/instance/`.
        .ignore_trailing_slash()
        .start(options.service.listen(7900), api::routes(&app), shutdown.clone())
        .await?;

    fanout::spawn_workers(&app, &Jobs::start(&app.db, &shutdown));
    shutdown.spawn(retention::run(Arc::clone(&app)));
    welcome.print(running.address());

    Ok(running.at_stop(async move {
        app.cache.flush().await;
        tracing::info!("{metrics}");
    }))
}
