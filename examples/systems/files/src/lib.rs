//! A file storage built with voussoir.
//!
//! A file takes this way through the code:
//!
//! 1. The page cuts it and sends the missing chunks to `routes::uploads`. For a client of `dav`, `upload` cuts it.
//! 2. `chunks` writes each object, and `tables::chunks` follows its state.
//! 3. One write of `tree` stores the list of chunks (`tables::contents`) as a new version (`tables::files`).
//! 4. A broadcast wakes the other devices, which wait in `routes::changes`.
//! 5. `download` reads the chunks of a range, and checks each hash.
//! 6. After the owner has purged the version, `sweep` deletes its chunks.

#![forbid(unsafe_code)]

mod app;
mod chunks;
mod cutting;
mod dav;
mod download;
mod error;
mod hash;
mod limits;
mod options;
mod path;
mod routes;
mod sweep;
mod tables;
mod tree;
mod upload;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use common::accounts::Accounts;
use common::{Error, Metrics, Objective, Running, Server};

use app::App;
pub use options::Options;
pub use verify::verify;

const OBJECTIVE: Objective = Objective { share: 0.99, within: Duration::from_secs(1) };

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the address, the database, or the objects are not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let app = Arc::new(App::open(&options).await?);
    let accounts = Accounts::new(app.store.db().clone(), "files")?;
    let welcome = accounts.set_up(&options.accounts).await?;
    let metrics = Metrics::new("files", OBJECTIVE);
    let router = routes::all(&app);

    let server = Server::new(&options.service.server)
        .metrics(&metrics)
        .accounts(&accounts)
        .needs("database", common::db::all_up);
    let running = server.start(options.service.listen(8100), router, app.shutdown.clone()).await?;
    app.shutdown.spawn(sweep::run(Arc::clone(&app), options.keep_uploads.min(options.keep_purged)));
    welcome.print(running.address());
    Ok(running.at_stop(async move { tracing::info!("{metrics}") }))
}
