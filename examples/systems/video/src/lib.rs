//! A video service built with voussoir.
//!
//! A video takes this way through the code:
//!
//! 1. `uploads` stores the original in parts. The last part adds a job, as soon as `tables::turns` allows it.
//! 2. `saga` runs the job in steps, and `ffmpeg` does the work of two of them.
//! 3. `saga::cleanup` deletes the original, or undoes the steps after a failure.
//! 4. `catalog` sees the new video on each node, and adds its title to the search.
//! 5. `playback` sends its files from the cache of `edge`, at the speed that `pace` allows.

#![forbid(unsafe_code)]

mod app;
mod catalog;
mod edge;
mod feed;
mod ffmpeg;
mod id;
mod likes;
mod media;
mod options;
mod pace;
mod playback;
mod problems;
mod reactions;
mod saga;
mod sample;
mod tables;
mod uploads;
mod videos;

use std::sync::Arc;

use axum::Json;
use common::routes::{Routes, get};
use common::{Error, Page, Running, Server, accounts};
use serde_json::{Value, json};

use app::{App, Shared};
pub use options::Options;

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the address, the database, or the objects are not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let app = Arc::new(App::open(options).await?);
    let welcome = app.accounts.set_up(&app.options.accounts).await?;
    if !app.options.accounts.no_demo {
        sample::add(&app.store, &app.objects).await?;
    }

    let router = Routes::new()
        .route("/", get(page()))
        .route("/status", get(status))
        .merge(uploads::routes())
        .merge(videos::routes())
        .merge(reactions::routes())
        .merge(playback::routes());
    let router = router.with_state(Arc::clone(&app));
    let server = Server::new(&app.options.service.server)
        .metrics(&app.metrics)
        .accounts(&app.accounts)
        .needs("database", common::db::all_up);
    let running =
        server.start(app.options.service.listen(8000), router, app.shutdown.clone()).await?;

    app.shutdown.spawn(saga::start(Arc::clone(&app)));
    app.shutdown.spawn(app.catalog.clone().follow(app.edge.clone()));
    app.shutdown.spawn(app.like_counts.run());
    welcome.print(running.address());
    Ok(running.at_stop(async move { tracing::info!("{}", app.metrics) }))
}

async fn status(app: Shared) -> Json<Value> {
    Json(json!({
        "needs_ffmpeg": app.options.workers > 0 && !ffmpeg::is_installed(),
        "bandwidths": pace::CHOICES,
        "object_reads": app.edge.reads(),
    }))
}

fn page() -> Page {
    let script = concat!(
        include_str!("page/common.js"),
        include_str!("page/player.js"),
        include_str!("page/graph.js"),
        include_str!("page/watch.js"),
        include_str!("page/upload.js"),
        include_str!("page/page.js")
    );
    let page =
        Page::new("Video", include_str!("page/style.css"), include_str!("page/page.html"), script);
    page.with_head(accounts::SIGN_IN)
}
