//! The life of a WebSocket: the upgrade, the command `connect`, the session, and the close.

mod client;
mod commands;
mod session;
mod subscription;
mod window;
mod wire;

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::ws::{WebSocket, WebSocketUpgrade};
use axum::response::Response;
use common::accounts::{Account, AccountError};
use common::client::Client;
use common::{Problem, trace};
use http::StatusCode;
use tokio::time::{Instant, timeout};

use crate::app::{App, Shared};
use crate::protocol::{Close, Command, MAX_FRAME};
use wire::Wire;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The extractor `Account` refuses pages of other sites.
pub(crate) async fn upgrade(
    app: Shared,
    account: Option<Account>,
    upgrade: WebSocketUpgrade,
) -> Result<Response, Problem> {
    if Instant::now() < *app.cut_until.borrow() {
        return Err(Problem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "chat:cut",
            "The demo has cut all connections.",
        ));
    }
    let traceparent = trace::current();
    // The default buffer has 128 KiB, which is more than 1 GB for 10,000 sockets.
    let upgrade =
        upgrade.read_buffer_size(1024).max_frame_size(MAX_FRAME).max_message_size(MAX_FRAME);
    // Without the box, each layer of futures would reserve the memory for its own copy.
    Ok(upgrade
        .on_upgrade(|socket| trace::within(traceparent, Box::pin(serve(app, account, socket)))))
}

async fn serve(app: Shared, account: Option<Account>, socket: WebSocket) {
    let (mut wire, mut cut) = (Wire::new(socket), app.cut_until.subscribe());
    let close = tokio::select! {
        Err(close) = connect(&app, account, &mut wire) => close,
        () = app.shutdown.draining.cancelled() => Close::STOPPING,
        _ = cut.changed() => return,
    };
    tracing::debug!(code = close.0, reason = close.1, "closing a socket");
    wire.close(close).await;
}

async fn connect(
    app: &App,
    account: Option<Account>,
    wire: &mut Wire,
) -> Result<Infallible, Close> {
    let line =
        timeout(CONNECT_TIMEOUT, wire.next_line()).await.map_err(|_| Close::NO_CONNECT)??;
    let command = Command::parse(&line.ok_or(Close::NO_CONNECT)?)?;
    let command = command.filter(|command| command.method == "connect").ok_or(Close::NO_CONNECT)?;
    let account = match command.parameters["token"].as_str() {
        None | Some("") => account.ok_or(Close::UNAUTHORIZED)?,
        Some(token) => app.accounts.by_token(token).await.map_err(|error| match error {
            AccountError::Unauthorized => Close::UNAUTHORIZED,
            _ => Close::UNAVAILABLE,
        })?,
    };

    // A socket outlives its request, so it must name the client whose share of the database it uses.
    let client = Client::account(&account.name);
    tokio::select! {
        end = client.scope(session::run(app, &account.name, wire, command)) => end,
        () = app.accounts.revoked(&account) => Err(Close::UNAUTHORIZED),
    }
}
