//! The IP addresses of one upstream. Its DNS name is resolved repeatedly in the background, so that
//! requests do not wait for a name server.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::future::{BoxFuture, FutureExt, Shared};
use tokio::time::timeout;
use voussoir::balance::{Algorithm, Backend, Balancer};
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
    lookups: Option<Lookups>,
}

/// A future that completes when the wait for the first DNS lookup is over. Later lookups continue
/// in the background until the future is dropped.
type Lookups = Shared<BoxFuture<'static, Option<Balanced<Arc<Endpoint>>>>>;

impl Addresses {
    /// Starts tracking the host's addresses. The DNS lookups continue until the returned
    /// `Addresses` is dropped.
    pub(super) fn follow(connector: Arc<Connector>) -> Self {
        let endpoints = Balancer::builder(Algorithm::RoundRobin).build().expect("valid options");
        let address = connector.host.parse().ok().map(|ip| SocketAddr::new(ip, connector.port));
        let fixed = address.map(|address| Endpoint::start(address, Arc::clone(&connector)));
        let lookups =
            fixed.is_none().then(|| follow_name(Arc::clone(&connector), endpoints.clone()));

        Self { connector, endpoints, fixed, lookups }
    }

    /// Returns the next endpoint in the rotation that is not in `tried`. An endpoint that is down
    /// is returned only if there is no other.
    pub(super) fn pick(&self, tried: &[SocketAddr]) -> Option<Arc<Endpoint>> {
        if let Some(endpoint) = &self.fixed {
            return tried.is_empty().then(|| Arc::clone(endpoint));
        }

        let is_new = |it: &Backend<Arc<Endpoint>>| !tried.contains(&it.value().address);
        let reachable = self.endpoints.pick_if(|it| is_new(it) && !it.value().is_down());
        let pick = reachable.or_else(|_| self.endpoints.pick_if(is_new)).ok()?;
        let endpoint = Arc::clone(pick.value());
        // Report no outcome to the balancer. Otherwise, the balancer could eject an endpoint, and
        // then use real requests to test whether it has recovered. An endpoint that is down does
        // that test itself, in the background.
        pick.ignore();
        Some(endpoint)
    }

    /// Calls `connect` with one endpoint after another, until a call succeeds or all endpoints have
    /// been tried.
    pub(super) async fn try_each<T, F: Future<Output = Result<T, AttemptError>>>(
        &self,
        mut first: Option<Arc<Endpoint>>,
        connect: impl Fn(Arc<Endpoint>) -> F,
    ) -> Result<T, AttemptError> {
        if let (None, Some(lookups)) = (&first, &self.lookups) {
            // Wait for the first DNS lookup. If it times out, the loop below finds no endpoint, and
            // we report that the name cannot be resolved.
            let _ = timeout(self.connector.timeouts.connect, lookups.clone()).await;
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
        // Do not mark the upstream as unreachable after a mere timeout. A single client's burst can
        // cause connect timeouts by filling the server's listen backlog.
        if error.problem == Problem::ConnectFailed {
            self.connector.is_unreachable.store(true, Relaxed);
        }
        Err(error)
    }
}

fn follow_name(connector: Arc<Connector>, endpoints: Balancer<Arc<Endpoint>>) -> Lookups {
    let name = format!("{}:{}", connector.host, connector.port);
    let endpoint = move |address| Endpoint::start(address, Arc::clone(&connector));
    let first_lookup = tokio::spawn(Balanced::new(endpoints).follow_dns(name, endpoint));
    first_lookup.map(|started| started.ok()?.ok()).boxed().shared()
}
