//! Search suggestions while you type, from what people search for.
//!
//! | module | task |
//! |---|---|
//! | `routes`, `moderation` | the requests of visitors and of the operator |
//! | `suggestions`, `spelling` | the answers, from memory |
//! | `app` | what happens to a search, and how the nodes stay up to date |
//! | `index` | the weights of the phrases |
//! | `text`, `blocks` | the texts that are never suggested |
//! | `tables` | the database |
//! | `key` | the secret that turns people and phrases into numbers |

#![forbid(unsafe_code)]

mod app;
mod blocks;
mod index;
mod key;
mod moderation;
mod options;
mod routes;
mod spelling;
mod suggestions;
mod tables;
mod text;

use std::time::Duration;

use common::{Error, Metrics, Objective, Running, Server, Shutdown};

use crate::app::App;
pub use options::Options;

/// The service level objective.
const OBJECTIVE: Objective = Objective { share: 0.99, within: Duration::from_millis(100) };

/// Starts the system.
///
/// # Errors
///
/// Returns an error if the database or the address is not available, or if a file is invalid.
pub async fn start(options: Options) -> Result<Running, Error> {
    if options.service.redis.is_some() {
        tracing::info!("ignored `--redis`: the nodes only need their shared database");
    }
    let app = App::open(options).await?;
    let shutdown = Shutdown::default();
    shutdown.spawn(app.clone().follow(app.store.now().await?));
    let address = app.options.service.listen(7200);
    let server = Server::new(&app.options.service.server);
    let routes = routes::routes(&app).merge(moderation::routes(&app)).with_state(app);
    let metrics = Metrics::new("suggest", OBJECTIVE);
    let server = server.metrics(&metrics);
    let running = server.start(address, routes, shutdown).await?;
    Ok(running.at_stop(async move { tracing::info!("{metrics}") }))
}
