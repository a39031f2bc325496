//! The demo's upstream servers, which you can kill and revive.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Bytes;
use axum::routing::get;
use common::{Error, ServerOptions, Shutdown};
use http::header::CONTENT_TYPE;
use http::{StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::sleep;

/// A server on its own port.
#[derive(Debug)]
pub(crate) struct Server {
    pub(super) id: &'static str,
    pub(super) address: SocketAddr,
    app: Router,
    running: Mutex<Option<Shutdown>>,
}

impl Server {
    /// Starts a server that takes between `delay` and `3 * delay` milliseconds to respond.
    pub(super) async fn start(id: &'static str, delay: u64) -> Result<Self, Error> {
        let address = (Ipv4Addr::LOCALHOST, 0).into();
        let mut server = Self { id, address, app: app(id, delay), running: Mutex::default() };
        server.address = server.run().await?;
        Ok(server)
    }

    /// Returns whether the server is running.
    pub(crate) fn is_running(&self) -> bool {
        self.running.lock().is_some()
    }

    /// Stops the server as a crash would: closes its port and all connections.
    pub(crate) async fn kill(&self) {
        let running = self.running.lock().take();
        if let Some(shutdown) = running {
            shutdown.run(Duration::ZERO).await;
        }
    }

    /// Starts the server again on the same port, unless it is already running.
    pub(crate) async fn revive(&self) -> Result<(), Error> {
        if !self.is_running() {
            self.run().await?;
        }
        Ok(())
    }

    async fn run(&self) -> Result<SocketAddr, Error> {
        let shutdown = Shutdown::default();
        // This server needs no limits of its own, because the gateway in front of it limits the
        // clients.
        let trust = vec!["127.0.0.1/32".parse()?];
        let server = common::Server::new(&ServerOptions { trust, ..ServerOptions::unlimited() });
        let running = server.start(self.address, self.app.clone(), shutdown.clone()).await?;
        *self.running.lock() = Some(shutdown);
        Ok(running.address())
    }
}

/// Returns an app that answers every path except `/healthz` with a greeting. The `flaky` server
/// fails 67% of the requests for 7 seconds out of every 30, and 2% otherwise. It never fails
/// `/hello`, which the README uses.
fn app(id: &'static str, delay: u64) -> Router {
    let started = Instant::now();
    // The unused `Bytes` argument makes axum read the body. hyper might close the connection if the
    // body stayed unread.
    let greet = async move |uri: Uri, _: Bytes| {
        sleep(Duration::from_millis(rand::random_range(delay..3 * delay))).await;
        let is_failing = (12..19).contains(&(started.elapsed().as_secs() % 30));
        let failures = if is_failing { 0.67 } else { 0.02 };

        let (status, message) =
            if id == "flaky" && uri.path() != "/hello" && rand::random_bool(failures) {
                (StatusCode::INTERNAL_SERVER_ERROR, "sorry")
            } else {
                (StatusCode::OK, "hello")
            };

        let answer = json!({ "upstream": id, "path": uri.path(), "message": message });
        (status, [(CONTENT_TYPE, "application/json")], format!("{answer}\n"))
    };
    Router::new().route("/healthz", get(async || "ok")).fallback(greet)
}
