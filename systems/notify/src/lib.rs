//! A notification service built with voussoir.
//!
//! Its design has eleven ideas, and each of them is one file:
//!
//! 1. `fanout`: an event becomes one delivery for each of its channels. The deliveries are stored
//!    together with their jobs (a transactional outbox).
//! 2. `dispatch`: channels and urgent messages have their own queues, and concurrent jobs share
//!    their statements.
//! 3. `shares`: neither one sender nor one recipient can monopolize a queue (fair queueing).
//! 4. `plan`: right before each attempt, a pure function decides what happens to a delivery.
//! 5. `rate_limit`: a user gets only a few non-urgent push messages per hour.
//! 6. `digest`: messages that can wait are collected into one mail.
//! 7. `quiet_hours`: non-urgent push, SMS, and mail messages are held while the user sleeps.
//! 8. `failover`: a message goes to the first provider that works. Waiting for a provider uses no
//!    attempt.
//! 9. `provider`: each provider is behind one `Policy`, which one recipient cannot trip.
//! 10. `inbox`: in-app messages are numbered rows, and streams read them only after a change.
//! 11. `retention`: old deliveries are deleted.
//!
//! `api` has the HTTP routes, and `db` has all SQL. To follow an event, start in `api/events.rs`.

#![forbid(unsafe_code)]

// The modules for the eleven design ideas.
mod digest;
mod dispatch;
mod failover;
mod fanout;
mod inbox;
mod plan;
mod provider;
mod quiet_hours;
mod rate_limit;
mod retention;
mod shares;

// The data types.
mod delivery;
mod templates;
mod user;

// The HTTP routes, the shared state, the SQL, and other infrastructure.
mod api;
mod app;
mod db;
mod error;
mod metrics;
mod options;

use std::sync::Arc;
use std::time::Duration;

use common::{Error, Metrics, Objective, Running, Server};

use app::App;
pub use options::Options;

/// The service level objective. Senders wait only until their event is on disk, not until it is
/// delivered.
const OBJECTIVE: Objective = Objective { target: 0.999, within: Duration::from_millis(200) };

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option or a provider is invalid, or if the address or the database is not
/// available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let mut registry = common::process::registry();
    let app = Arc::new(App::open(options, &mut registry).await?);
    let welcome = app.accounts.set_up(&app.options.accounts).await?;

    let metrics = Metrics::with_registry(registry, "notify", OBJECTIVE);
    let running = Server::new(&app.options.service.server)
        .metrics(&metrics)
        .accounts(&app.accounts)
        .needs("database", common::db::all_up)
        .start(app.options.service.listen(7400), api::routes(&app), app.shutdown.clone())
        .await?;

    dispatch::spawn_workers(&app);
    quiet_hours::spawn_worker(&app.jobs, &app.db);
    app.shutdown.spawn(retention::run(app.db.clone()));

    welcome.print(running.address());
    Ok(running.at_stop(async move { tracing::info!("{metrics}") }))
}
