//! Everything that the configuration decides about requests. A plan is checked as a whole and replaced as
//! a whole, so that no request sees a mixture of two configurations.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::Request;
use http_body::Body;
use rustls::ServerConfig;

use crate::auth::Authenticator;
use crate::check::check;
use crate::client::ClientAddresses;
use crate::cluster::Cluster;
use crate::config::{self, Bounds, Config};
use crate::invalid::Invalid;
use crate::limits::Limits;
use crate::metrics::Metrics;
use crate::own_answer::OwnAnswers;
use crate::problem::Problem;
use crate::route::Route;
use crate::router::Router;
use crate::tls;

/// The way of all requests.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) addresses: ClientAddresses,
    pub(crate) auth: Authenticator,
    pub(crate) tls: Option<Arc<ServerConfig>>,
    pub(crate) bounds: Bounds,
    pub(crate) clusters: BTreeMap<String, Arc<Cluster>>,
    pub(crate) own_answers: OwnAnswers,
    router: Router,
    pub(crate) routes: Vec<Arc<Route>>,
    /// The limits for routes that have none of their own.
    pub(crate) limits: Arc<Limits>,
}

impl Plan {
    /// Checks a configuration and creates its plan, which takes over the state of the `old` one.
    pub(crate) fn new(
        config: &Config,
        old: Option<&Self>,
        metrics: &Metrics,
    ) -> Result<Self, Invalid> {
        check(config)?;
        let addresses = ClientAddresses::new(&config.client)
            .map_err(|error| Invalid::option("client", &error))?;
        let limits =
            Limits::new("", &config.limit, config.redis.as_ref(), old.map(|old| &old.limits))
                .map_err(|error| Invalid::option("limit", &error))?;

        let mut clusters = BTreeMap::new();
        for config::Upstream { cluster: name, .. } in &config.upstreams {
            if !clusters.contains_key(name) {
                let old = old.and_then(|old| old.clusters.get(name));
                clusters.insert(name.clone(), Cluster::new(name, config, old, metrics)?);
            }
        }
        if let Some(name) = config.clusters.keys().find(|name| !clusters.contains_key(*name)) {
            return Err(unknown_cluster(&format!("cluster.{name}"), name, &clusters));
        }

        let mut plan = Self {
            addresses,
            auth: Authenticator::new(&config.auth, old.map(|old| &old.auth))?,
            tls: tls::server_config(&config.tls)?,
            bounds: config.bounds.clone(),
            clusters,
            own_answers: OwnAnswers::new(config),
            router: Router::new(&config.routes),
            routes: Vec::new(),
            limits,
        };
        for (index, route) in config.routes.iter().enumerate() {
            let path = format!("route.{index}");
            let old = old.and_then(|old| old.routes.iter().find(|o| o.config.name == route.name));
            let route = Route::new(&path, route, config, &plan, old.map(AsRef::as_ref), metrics)?;
            plan.routes.push(Arc::new(route));
        }
        Ok(plan)
    }

    /// Returns the first route that matches a request.
    pub(crate) fn route(&self, request: &Request<impl Body>) -> Result<&Arc<Route>, Problem> {
        self.router.find(request).map(|index| &self.routes[index])
    }

    /// Returns the number of clients that the limiters track.
    pub(crate) fn clients(&self) -> usize {
        let own = self.routes.iter().filter(|route| route.config.limit.is_some());
        self.limits.clients() + own.map(|route| route.limits.clients()).sum::<usize>()
    }

    /// Returns the cluster with this name. `path` is the option with the name.
    pub(crate) fn cluster(&self, path: &str, name: &str) -> Result<&Arc<Cluster>, Invalid> {
        self.clusters.get(name).ok_or_else(|| unknown_cluster(path, name, &self.clusters))
    }
}

fn unknown_cluster(path: &str, name: &str, known: &BTreeMap<String, Arc<Cluster>>) -> Invalid {
    let known = known.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    Invalid::new(path, format!("unknown cluster `{name}`: expected that of an upstream: {known}"))
}
