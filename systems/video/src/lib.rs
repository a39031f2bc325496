//! A video service built with voussoir.
//!
//! A video takes seven steps, each of which has its own module:
//!
//! 1. `upload`: the original is stored in parts, so that any node can resume after the last one.
//! 2. `scheduling`: a probe estimates how much work the video takes to transcode. The estimate
//!    decides the video's queue, and counts against the owner's share of the workers.
//! 3. `saga`: a worker transcodes, stores, publishes, and announces the video. `ffmpeg` does the
//!    work on the file.
//! 4. `cleanup`: a job deletes the original, or undoes the steps after a failure (compensation).
//! 5. `search`: each node follows the published videos, and indexes their titles.
//! 6. `edge`: viewers share one read of each segment (single flight), and cached segments outlast
//!    an outage of the database.
//! 7. `throttle`: each viewer gets a limited bandwidth.
//!
//! Three more ideas surround these steps:
//!
//! 8. `quota`: a user's storage usage is the total size of the videos that the user can see and
//!    delete.
//! 9. `likes`: many likes share one update of their video (write-behind).
//! 10. `feed`: with `--feed`, each new video becomes a post in another system.
//!
//! `api` has the HTTP routes, and `db` has all SQL.

#![forbid(unsafe_code)]

// The modules that the numbered list above describes.
mod cleanup;
mod edge;
mod feed;
mod ffmpeg;
mod likes;
mod quota;
mod saga;
mod scheduling;
mod search;
mod throttle;
mod upload;

// The data types, and the sample video.
mod ids;
mod media;
mod sample;

// The supporting code: routes, shared state, SQL, errors, and options.
mod api;
mod app;
mod db;
mod error;
mod options;

use std::sync::Arc;

use common::{Error, Running, Server};

use app::App;
pub use options::Options;

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the listen address, the database, or the object
/// store is not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let app = Arc::new(App::open(options).await?);
    let welcome = app.accounts.set_up(&app.options.accounts).await?;
    if !app.options.accounts.no_demo {
        sample::add(&app.db, &app.objects).await?;
    }

    // `/readyz` does not check the database or the object store, because a node can still serve its
    // cached segments without them.
    let running = Server::new(&app.options.service.server)
        .metrics(&app.metrics)
        .accounts(&app.accounts)
        .rejection_response(api::rejection)
        .start(app.options.service.listen(8000), api::routes(&app), app.shutdown.clone())
        .await?;

    cleanup::start(&app);
    app.shutdown.spawn(scheduling::start(Arc::clone(&app)));
    app.shutdown.spawn(app.search.clone().follow(app.edge.clone()));
    welcome.print(running.address());

    Ok(running.at_stop(async move {
        likes::close(&app.like_counts).await;
        tracing::info!("{}", app.metrics);
    }))
}
