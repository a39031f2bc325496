//! A cluster: upstreams that provide the same service.

use std::sync::Arc;

use http::HeaderMap;
use http::header::COOKIE;
use http::request::Parts;
use voussoir::ConfigError;
use voussoir::balance::{Backend, Balancer, EjectionPolicy, HealthPolicy, NoBackend, Pick};
use voussoir::breaker::CircuitBreaker;
use voussoir::hashring::{Node, Ring};

use crate::call::Call;
use crate::config::{self, Balance, Config, HashKey, Timeouts};
use crate::invalid::Invalid;
use crate::metrics::Metrics;
use crate::upstream::Upstream;

/// Upstreams that provide the same service.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) options: Options,
    pub(crate) balancer: Balancer<Upstream>,
    /// In the order of the configuration, as in the balancer.
    pub(crate) upstreams: Vec<Upstream>,
    ring: Option<Ring>,
}

/// All options that concern a cluster.
#[derive(Debug, PartialEq)]
pub(crate) struct Options {
    pub(crate) balance: Balance,
    pub(crate) health: config::Health,
    ejection: EjectionPolicy,
    timeouts: Timeouts,
    upstreams: Vec<config::Upstream>,
}

impl Cluster {
    /// Creates the cluster with this name, or returns the old one if nothing has changed.
    pub(crate) fn new(
        name: &str,
        config: &Config,
        old: Option<&Arc<Self>>,
        metrics: &Metrics,
    ) -> Result<Arc<Self>, Invalid> {
        let own = config.clusters.get(name).cloned().unwrap_or_default();
        let upstreams = config.upstreams.iter().filter(|upstream| upstream.cluster == name);
        let options = Options {
            balance: own.balance.unwrap_or_else(|| config.balance.clone()),
            health: own.health.unwrap_or_else(|| config.health.clone()),
            ejection: config.ejection,
            timeouts: config.timeouts.clone(),
            upstreams: upstreams.cloned().collect(),
        };
        if let Some(old) = old
            && old.options == options
        {
            return Ok(Arc::clone(old));
        }
        // Keep the connections.
        let cookie = &options.balance.cookie;
        let kept = old.filter(|old| {
            old.options.timeouts == options.timeouts && old.options.balance.cookie == *cookie
        });
        let upstreams = options.upstreams.iter().map(|upstream| {
            let kept = kept.and_then(|old| old.upstreams.iter().find(|it| it.config() == upstream));
            if let Some(kept) = kept {
                return Ok(kept.clone());
            }
            let metrics = Arc::new(metrics.upstreams.get(&upstream.id));
            Upstream::new(upstream, &options.timeouts, cookie.clone(), metrics)
        });
        let upstreams: Vec<_> =
            upstreams.collect::<Result<_, _>>().map_err(|error| Invalid::new("upstream", error))?;
        let balancer = balancer(&options, &upstreams).map_err(|error| {
            let section = if error.option() == "load_bound" { "balance" } else { "ejection" };
            Invalid::option(section, &error)
        })?;
        if let Some(old) = old {
            balancer.inherit(&old.balancer);
        }
        let ring = options.balance.hash.map(|_| {
            let nodes = options.upstreams.iter();
            let nodes = nodes.map(|node| Node::new(node.id.as_str()).with_weight(node.weight));
            Ring::builder().nodes(nodes).build()
        });
        let ring = ring.transpose().map_err(|error| Invalid::option("balance", &error))?;
        Ok(Arc::new(Self { options, balancer, upstreams, ring }))
    }

    /// Picks an upstream for a request, preferably one that earlier attempts have not used and whose
    /// breaker admits the request.
    pub(crate) fn pick(
        &self,
        request: &Parts,
        tried: &[String],
    ) -> Result<Pick<Upstream>, NoBackend> {
        let call = Call::of(request);
        let is_new = |id: &str| !tried.iter().any(|tried| tried == id);
        let admits = |id: &str| {
            call.and_then(|call| call.targets.breakers.get(id))
                .is_none_or(CircuitBreaker::would_admit)
        };
        self.choose(request, call, &|id| is_new(id) && admits(id))
            .or_else(|_| self.choose(request, call, &is_new))
            .or_else(|_| self.choose(request, call, &|_| true))
    }

    fn choose(
        &self,
        request: &Parts,
        call: Option<&Call>,
        accepts: &dyn Fn(&str) -> bool,
    ) -> Result<Pick<Upstream>, NoBackend> {
        if let Some(cookie) = &self.options.balance.cookie
            && let Some(id) = cookie_value(&request.headers, cookie)
            && let Ok(pick) = self.balancer.pick_if(|upstream| upstream.id() == id && accepts(id))
        {
            return Ok(pick);
        }
        let Some(call) = call else { return self.balancer.pick_if(|node| accepts(node.id())) };
        if let (Some(ring), Some(key)) = (&self.ring, self.options.balance.hash) {
            let key = match key {
                HashKey::Path => request.uri.path().to_owned(),
                HashKey::Client => call.address.to_string(),
            };
            let ids = ring.candidates(key.as_bytes()).map(Node::id).filter(|id| accepts(id));
            return self.balancer.pick_ordered(ids);
        }
        self.balancer.pick_if(|upstream| accepts(upstream.id()))
    }

    /// Returns whether the client has a cookie for an upstream of this cluster.
    pub(crate) fn keeps(&self, request: &HeaderMap) -> bool {
        let name = self.options.balance.cookie.as_ref();
        let id = name.and_then(|name| cookie_value(request, name));
        id.is_some_and(|id| self.upstreams.iter().any(|upstream| upstream.id() == id))
    }
}

fn balancer(
    Options { balance, health, ejection, .. }: &Options,
    upstreams: &[Upstream],
) -> Result<Balancer<Upstream>, ConfigError> {
    let backends = upstreams.iter().map(|upstream| {
        let config = upstream.config();
        let backend = Backend::new(config.id.as_str(), upstream.clone())
            .with_weight(config.weight)
            .with_priority(config.priority);
        match &config.zone {
            Some(zone) => backend.with_zone(zone.as_str()),
            None => backend,
        }
    });
    let health = HealthPolicy::default()
        .unhealthy_after(health.unhealthy_after.get())
        .healthy_after(health.healthy_after.get());
    let mut builder = Balancer::builder(balance.algorithm).health(health).ejection(*ejection);
    if let Some(zone) = &balance.zone {
        builder = builder.zone(zone);
    }
    if let Some(factor) = balance.load_bound {
        builder = builder.load_bound(factor);
    }
    builder.observer(|event| tracing::info!("{event}")).backends(backends).build()
}

/// Returns the value of a cookie.
pub(crate) fn cookie_value<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
    let mut cookies =
        lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.split_once('='));
    cookies.find_map(|(key, value)| (key.trim() == name).then(|| value.trim()))
}
