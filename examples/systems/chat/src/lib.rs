//! A chat server built with voussoir.
//!
//! A message takes this way through the code:
//!
//! 1. `socket` reads the command `publish`, and `message` checks it.
//! 2. `tables::messages` stores it under the next number of its conversation.
//! 3. `peers` tells the other nodes. On each node, `hub` reads the new number and wakes the members' sockets.
//! 4. Each `socket::subscription` sends the messages between its own number and the new one.
//! 5. `socket::window` sends a ping. The pong confirms the messages, and `receipts` stores that.
//! 6. `push` notifies the members who have not confirmed the message.
//!
//! Recovery after a lost connection is step 4 with an older number.

#![forbid(unsafe_code)]

mod app;
mod attachments;
mod conversations;
mod demo;
mod history;
mod hub;
mod id;
mod message;
mod options;
mod peers;
mod presence;
mod problems;
mod protocol;
mod push;
mod receipts;
mod socket;
mod tables;

use std::sync::Arc;
use std::time::Duration;

use common::routes::{Routes, delete, get, post, put};
use common::{Error, Page, Running, Server, accounts};

use app::App;
pub use options::Options;

/// The time that the last receipts get at a stop. Without them, apps only get some messages again.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the service.
///
/// # Errors
///
/// Returns an error if an option is invalid, or if the address or the database is not available.
pub async fn start(options: Options) -> Result<Running, Error> {
    let app = Arc::new(App::open(options).await?);
    let welcome = app.accounts.set_up(&app.options.accounts).await?;

    let mut router = Routes::new()
        .route("/", get(page()))
        .route("/connection/websocket", get(socket::upgrade).stream())
        .route("/conversations", [get(conversations::list), post(conversations::create)])
        .route("/conversations/{id}/members", get(conversations::members))
        .route(
            "/conversations/{id}/members/{name}",
            [put(conversations::add), delete(conversations::remove)],
        )
        .route(
            "/conversations/{id}/attachments",
            post(attachments::upload).transfer().max_body(attachments::MAX_BODY),
        )
        .route(
            "/conversations/{id}/attachments/{attachment}",
            get(attachments::download).transfer(),
        )
        .merge(app.jobs.routes());
    if !app.options.accounts.no_demo {
        router = router.route("/demo/bob", post(demo::bob)).route("/demo/cut", post(demo::cut));
    }
    let router = router.with_state(Arc::clone(&app));

    let server = Server::new(&app.options.service.server)
        .metrics(&app.metrics)
        .accounts(&app.accounts)
        .needs("database", common::db::all_up);
    let running =
        server.start(app.options.service.listen(7800), router, app.shutdown.clone()).await?;
    app.spawn_tasks();
    welcome.print(running.address());
    Ok(running.at_stop(async move {
        if let Err(error) = app.receipts.flush_within(FLUSH_TIMEOUT).await {
            tracing::warn!(%error, "cannot store all receipts");
        }
        tracing::info!("{}", app.metrics);
    }))
}

fn page() -> Page {
    let script = concat!(
        include_str!("page/client.js"),
        include_str!("page/phone.js"),
        include_str!("page/page.js")
    );
    let page =
        Page::new("Chat", include_str!("page/style.css"), include_str!("page/page.html"), script);
    page.with_head(accounts::SIGN_IN)
}
