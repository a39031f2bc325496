//! Demo traffic, which gives the arcade's web page some metrics to show. Requests are only sent
//! when a browser that has the page open asks for them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use common::{Error, Shutdown};
use http::header::HOST;
use reqwest::Client;
use tokio::sync::watch;

use crate::catalog::Entry;
use crate::system::System;

/// The demo traffic generator. It runs one client task per system, so that a system that hangs does
/// not delay the traffic to the others.
pub(crate) struct Traffic(watch::Sender<()>);

impl Traffic {
    pub(crate) fn start(
        gateway: SocketAddr,
        systems: &[Arc<System>],
        shutdown: &Shutdown,
    ) -> Result<Self, Error> {
        let client = Client::builder().no_proxy().tls_certs_only([]);
        let client = client.timeout(Duration::from_secs(10)).build()?;
        let rounds = watch::Sender::new(());

        for system in systems {
            let system = Arc::clone(system);
            let client = client.clone();
            let mut rounds = rounds.subscribe();
            shutdown.spawn(async move {
                while rounds.changed().await.is_ok() {
                    // Wait while the system is starting, so that failed requests during startup do
                    // not use up its error budget.
                    system.after_start().await;
                    // Ignore errors, because the gateway already counts the failures for the page.
                    let _ = visit(&client, gateway, system.entry).await;
                }
            });
        }

        Ok(Self(rounds))
    }

    /// Triggers one round of demo traffic, in which each system gets one to ten requests.
    pub(crate) fn send(&self) {
        self.0.send_replace(());
    }
}

async fn visit(client: &Client, gateway: SocketAddr, entry: &Entry) -> reqwest::Result<()> {
    for _ in 0..rand::random_range(1..=10) {
        let request = client.get(format!("http://{gateway}{}", entry.visit));
        request.header(HOST, format!("{}.localhost", entry.name)).send().await?.bytes().await?;
    }
    Ok(())
}
