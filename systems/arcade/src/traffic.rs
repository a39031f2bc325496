//! Requests that give the page something to show. Without a page that asks for them, all systems are idle.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use common::{Error, Shutdown};
use http::header::HOST;
use reqwest::Client;
use tokio::sync::watch;

use crate::catalog::Entry;
use crate::system::System;

/// A client for each system, so that a system that hangs delays no other.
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
                    // A start must not use up the error budget.
                    system.after_start().await;
                    // The gateway counts the failures.
                    let _ = visit(&client, gateway, system.entry).await;
                }
            });
        }

        Ok(Self(rounds))
    }

    /// Lets each client send a few requests.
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
