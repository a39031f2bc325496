//! Follows the addresses of an upstream in the background, so that requests do not wait for a name server.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::sleep;

use super::connector::Connector;
use super::endpoint::Endpoint;
use crate::protocol::attempt_error::AttemptError;
use crate::protocol::problem::Problem;

/// The time between two lookups. The resolver of the system does not tell how long an answer is valid.
const INTERVAL: Duration = Duration::from_secs(5);

/// Unused connections are closed after every sixth lookup.
const LOOKUPS_PER_CLEANUP: u64 = 6;

/// The addresses of the last successful lookup.
#[derive(Clone, Debug, Default)]
pub(super) struct Endpoints {
    all: Vec<Arc<Endpoint>>,
    /// The error of the last lookup.
    error: Option<String>,
}

impl Endpoints {
    /// Returns whether the first lookup has ended.
    pub(super) fn is_known(&self) -> bool {
        !self.all.is_empty() || self.error.is_some()
    }

    /// Returns the reason if there is no endpoint.
    pub(super) fn failure(&self) -> AttemptError {
        let cause = self.error.as_deref().unwrap_or("the name server does not answer");
        AttemptError { problem: Problem::ConnectFailed, cause: cause.to_owned() }
    }

    /// Returns all endpoints, beginning with the one whose turn it is. Unreachable ones come last.
    pub(super) fn in_order(&self, turn: usize) -> impl Iterator<Item = &Arc<Endpoint>> {
        let up = self.all.iter().filter(|endpoint| !endpoint.is_down());
        let first = turn.checked_rem(up.clone().count()).unwrap_or(0);
        let down = self.all.iter().filter(|endpoint| endpoint.is_down());
        up.clone().skip(first).chain(up.take(first)).chain(down)
    }
}

/// Looks up the host again and again, until the receiver is dropped.
pub(super) fn follow(connector: Arc<Connector>) -> watch::Receiver<Endpoints> {
    let (sender, receiver) = watch::channel(Endpoints::default());
    tokio::spawn(async move {
        tokio::select! {
            () = sender.closed() => {}
            () = refresh(&connector, &sender) => {}
        }
    });
    receiver
}

async fn refresh(connector: &Arc<Connector>, sender: &watch::Sender<Endpoints>) {
    let mut known = Endpoints::default();
    for lookups in 1_u64.. {
        match look_up(connector, &known.all).await {
            Ok(all) => known = Endpoints { all, error: None },
            Err(error) => {
                let error = format!("cannot resolve `{}`: {error}", connector.host);
                if known.error.replace(error.clone()).is_none() {
                    tracing::warn!("{error}");
                }
            }
        }
        sender.send_replace(known.clone());
        sleep(INTERVAL).await;
        // Requests avoid these endpoints, so they would not notice their return.
        let down = known.all.iter().filter(|endpoint| endpoint.is_down());
        join_all(down.map(|endpoint| endpoint.connect())).await;
        if lookups % LOOKUPS_PER_CLEANUP == 0 {
            known.all.iter().for_each(|endpoint| endpoint.close_unused());
        }
    }
}

/// Returns an endpoint for each address of the host. Addresses that stay keep their connections.
async fn look_up(
    connector: &Arc<Connector>,
    old: &[Arc<Endpoint>],
) -> io::Result<Vec<Arc<Endpoint>>> {
    let addresses: BTreeSet<_> = lookup_host((&*connector.host, connector.port)).await?.collect();
    let endpoints = addresses.into_iter().map(|address| {
        let old = old.iter().find(|endpoint| endpoint.address == address).cloned();
        old.unwrap_or_else(|| Arc::new(Endpoint::new(address, Arc::clone(connector))))
    });
    Ok(endpoints.collect())
}
