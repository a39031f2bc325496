//! The routes, clusters, and other request-handling state that are built from one version of the
//! configuration. A snapshot is validated and replaced as a whole, so that a request never sees the
//! routes of one version with the clusters of another.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::Request;
use http_body::Body;
use rustls::ServerConfig;

use crate::auth::Authenticator;
use crate::config::error::InvalidOption;
use crate::config::validate::validate;
use crate::config::{Bounds, Config};
use crate::protocol::client::ClientAddresses;
use crate::protocol::problem::Problem;
use crate::protocol::tls;
use crate::route::Route;
use crate::route::direct_response::DirectResponses;
use crate::route::rate_limits::RateLimits;
use crate::route::router::Router;
use crate::telemetry::metrics::Metrics;
use crate::upstream::cluster::Cluster;

/// The routes, clusters, and keys of one version of the configuration.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) addresses: ClientAddresses,
    pub(crate) auth: Authenticator,
    pub(crate) tls: Option<Arc<ServerConfig>>,
    pub(crate) bounds: Bounds,
    pub(crate) clusters: BTreeMap<String, Arc<Cluster>>,
    pub(crate) direct_responses: DirectResponses,
    router: Router,
    pub(crate) routes: Vec<Arc<Route>>,
    /// The limits for routes that have none of their own.
    pub(crate) limits: Arc<RateLimits>,
}

impl Snapshot {
    /// Checks a configuration and creates its snapshot. The new snapshot takes over state, such as
    /// rate limiters and upstream connections, from the `old` snapshot.
    pub(crate) fn new(
        config: &Config,
        old: Option<&Self>,
        metrics: &Metrics,
    ) -> Result<Self, InvalidOption> {
        validate(config)?;
        let addresses = ClientAddresses::new(&config.client)
            .map_err(|error| InvalidOption::option("client", &error))?;
        let old_limits = old.map(|old| &old.limits);
        let limits = RateLimits::new("", &config.limit, config.redis.as_ref(), old_limits, metrics)
            .map_err(|error| InvalidOption::option("limit", &error))?;

        let mut clusters = BTreeMap::new();
        for name in config.upstreams.iter().map(|it| &it.cluster).chain(config.open_clusters()) {
            if !clusters.contains_key(name) {
                let old = old.and_then(|old| old.clusters.get(name));
                clusters.insert(name.clone(), Cluster::new(name, config, old, metrics)?);
            }
        }
        for name in config.clusters.keys() {
            Cluster::find(&clusters, &format!("cluster.{name}"), name)?;
        }

        let routes = config.routes.iter().enumerate().map(|(index, route)| {
            let old = old.and_then(|old| old.routes.iter().find(|o| o.config.name == route.name));
            let path = format!("route.{index}");
            let old = old.map(AsRef::as_ref);
            Route::new(&path, route, config, &clusters, &limits, old, metrics).map(Arc::new)
        });

        Ok(Self {
            routes: routes.collect::<Result<_, _>>()?,
            addresses,
            auth: Authenticator::new(&config.auth, old.map(|old| &old.auth))?,
            tls: tls::server_config(&config.tls)?,
            bounds: config.bounds.clone(),
            clusters,
            direct_responses: DirectResponses::new(config),
            router: Router::new(&config.routes),
            limits,
        })
    }

    /// Returns the first route that matches a request. Fails if there is none, or if the router
    /// rejects the request as ambiguous.
    pub(crate) fn route(&self, request: &Request<impl Body>) -> Result<&Arc<Route>, Problem> {
        self.router.find(request).map(|index| &self.routes[index])
    }

    /// Returns the total number of clients that the in-memory rate limiters track.
    pub(crate) fn clients(&self) -> usize {
        let own = self.routes.iter().filter(|route| route.config.limit.is_some());
        self.limits.clients() + own.map(|route| route.limits.clients()).sum::<usize>()
    }
}
