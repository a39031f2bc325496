//! The addresses of one upstream. The library follows its DNS name in the background, so that requests do not wait for
//! a name server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};
use voussoir::balance::{Algorithm, Backend, Balancer, EjectionOptions};
use voussoir::tower::Balanced;

use super::connector::Connector;
use super::endpoint::Endpoint;
use crate::protocol::attempt_error::AttemptError;
use crate::protocol::problem::Problem;

/// The endpoints of an upstream, which are used in turn (round robin).
#[derive(Debug)]
pub(super) struct Addresses {
    connector: Arc<Connector>,
    endpoints: Balancer<Arc<Endpoint>>,
    /// The only endpoint, if the host is an IP address.
    fixed: Option<Arc<Endpoint>>,
    /// Canceled when the wait for the first addresses is over.
    resolved: CancellationToken,
    _stop_lookups: DropGuard,
}

impl Addresses {
    /// Follows the addresses of the host until the result is dropped.
    pub(super) fn follow(connector: Arc<Connector>) -> Self {
        // Each endpoint finds out itself when it is reachable again, so no request has to serve as a probe.
        let no_ejection = EjectionOptions::default().max_share(0.0);
        let endpoints = Balancer::builder(Algorithm::RoundRobin).ejection(no_ejection).build();
        let endpoints = endpoints.expect("valid options");
        let resolved = CancellationToken::new();
        let stop = CancellationToken::new();

        let address = connector.host.parse().ok().map(|ip| SocketAddr::new(ip, connector.port));
        let fixed = address.map(|address| Endpoint::start(address, Arc::clone(&connector)));
        if fixed.is_some() {
            resolved.cancel();
        } else {
            let lookups = follow_name(Arc::clone(&connector), endpoints.clone(), resolved.clone());
            tokio::spawn(stop.clone().run_until_cancelled_owned(lookups));
        }

        Self { connector, endpoints, fixed, resolved, _stop_lookups: stop.drop_guard() }
    }

    /// Returns the endpoint whose turn it is, except for those that were `tried`. Unreachable ones come last.
    pub(super) fn pick(&self, tried: &[SocketAddr]) -> Option<Arc<Endpoint>> {
        if let Some(endpoint) = &self.fixed {
            return tried.is_empty().then(|| Arc::clone(endpoint));
        }

        let is_new = |it: &Backend<Arc<Endpoint>>| !tried.contains(&it.value().address);
        let reachable = self.endpoints.pick_if(|it| is_new(it) && !it.value().is_down());
        let pick = reachable.or_else(|_| self.endpoints.pick_if(is_new)).ok()?;
        Some(Arc::clone(pick.value()))
    }

    /// Calls `connect` with one endpoint after the other, until it succeeds.
    pub(super) async fn try_each<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        mut first: Option<Arc<Endpoint>>,
        connect: impl Fn(Arc<Endpoint>) -> F,
    ) -> Result<T, AttemptError> {
        if first.is_none() {
            // After the timeout, there is no endpoint to try.
            let _ = timeout(self.connector.timeouts.connect, self.resolved.cancelled()).await;
        }

        let mut tried = Vec::new();
        let mut last_error = None;
        while let Some(endpoint) = first.take().or_else(|| self.pick(&tried)) {
            tried.push(endpoint.address);
            match connect(endpoint).await {
                Ok(connection) => return Ok(connection),
                Err(error) => last_error = Some(error),
            }
        }

        let error = last_error.unwrap_or_else(|| AttemptError {
            problem: Problem::ConnectFailed,
            cause: format!("cannot resolve `{}`", self.connector.host),
        });
        // A timeout can also come from one client's burst, which fills the listen backlog of the server.
        if error.problem == Problem::ConnectFailed {
            self.connector.is_unreachable.store(true, Relaxed);
        }
        Err(error)
    }
}

async fn follow_name(
    connector: Arc<Connector>,
    endpoints: Balancer<Arc<Endpoint>>,
    resolved: CancellationToken,
) {
    let name = format!("{}:{}", connector.host, connector.port);
    let endpoint = move |address| Endpoint::start(address, Arc::clone(&connector));
    let following = Balanced::new(endpoints).follow_dns(name, endpoint).await;
    resolved.cancel();

    match following {
        // Dropping the service would end the lookups.
        Ok(_service) => std::future::pending().await,
        Err(error) => tracing::error!("{error}"),
    }
}
