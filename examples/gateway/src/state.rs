//! The state that all requests, health checks, and pages of the console share.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use http::HeaderValue;
use parking_lot::Mutex;
use service::events::History;
use service::{Error, Shutdown};

use crate::config::{self, Config};
use crate::connections::Connections;
use crate::demo::{Demo, Server};
use crate::health;
use crate::metrics::Metrics;
use crate::plan::Plan;
use crate::recent::Recent;
use crate::request_id::RequestIds;
use crate::request_log::RequestLog;
use crate::upstream::UpstreamStatus;
use crate::warnings::Warnings;

/// The number of samples for the dashboard: one every 500 ms for two minutes.
const SAMPLES: usize = 240;

/// Everything in a gateway except its listeners.
#[derive(Debug)]
pub(crate) struct State {
    /// The way of all requests, which a reload replaces.
    pub(crate) plan: ArcSwap<Plan>,
    pub(crate) log: ArcSwapOption<RequestLog>,
    /// The configuration of the start, but with the current `log`. Locked during a reload.
    config: Mutex<Config>,
    /// The host for clients that name none.
    pub(crate) own_host: HeaderValue,
    pub(crate) console: config::Console,
    pub(crate) timeouts: config::Timeouts,
    pub(crate) request_ids: RequestIds,
    pub(crate) metrics: Metrics,
    pub(crate) history: History,
    pub(crate) recent: Recent,
    pub(crate) warnings: Warnings,
    pub(crate) connections: Connections,
    pub(crate) demo: Option<Demo>,
    pub(crate) shutdown: Shutdown,
}

impl State {
    pub(crate) fn new(config: Config, demo: Option<Demo>) -> Result<Self, Error> {
        let (metrics, shutdown) = (Metrics::new(), Shutdown::default());
        let plan = Plan::new(&config, None, &metrics)?;
        plan.clusters.values().for_each(|cluster| health::start(cluster, &shutdown));
        metrics.note_certificates(&config.tls);
        Ok(Self {
            plan: ArcSwap::from_pointee(plan),
            log: ArcSwapOption::new(RequestLog::open(&config.log)?),
            config: Mutex::new(config.clone()),
            own_host: HeaderValue::try_from(config.listen.to_string())?,
            request_ids: RequestIds::new()?,
            metrics,
            history: History::new(SAMPLES),
            recent: Recent::default(),
            warnings: Warnings::new(),
            connections: Connections::default(),
            demo,
            shutdown,
            console: config.console,
            timeouts: config.timeouts,
        })
    }

    /// Reads the configuration file again. Running requests end as they began. Limits, connections, and
    /// the health of upstreams are kept. Returns the changed options that need a restart.
    pub(crate) fn reload(&self) -> Result<Vec<&'static str>, Error> {
        // Before the file is read. Otherwise, an older version could replace a newer one.
        let mut first = self.config.lock();
        // logrotate expects this, even if the configuration is invalid.
        match RequestLog::open(&first.log) {
            Ok(log) => self.log.store(log),
            Err(error) => tracing::error!("{error}"),
        }
        let file = first.file.as_deref().ok_or("no configuration file: start with --config")?;
        self.metrics.reload_failed.set(1);
        let old = self.plan.load_full();
        let config = Config { redis: first.redis.clone(), ..Config::load(file)? };
        config.expired.iter().for_each(|error| tracing::error!("{error}"));
        let plan = Plan::new(&config, Some(&old), &self.metrics)?;
        let log = RequestLog::open(&config.log)?;
        plan.limits.apply()?;
        plan.routes.iter().try_for_each(|route| route.limits.apply())?;
        for (name, cluster) in &plan.clusters {
            if old.clusters.get(name).is_none_or(|old| !Arc::ptr_eq(old, cluster)) {
                health::start(cluster, &self.shutdown);
            }
        }
        self.metrics.note_reload();
        self.metrics.note_certificates(&config.tls);
        self.plan.store(Arc::new(plan));
        self.log.store(log);
        first.log = config.log;
        let ignored = config.fixed.iter().filter(|option| !first.fixed.contains(option));
        Ok(ignored.map(|(name, _)| *name).collect())
    }

    /// Returns the state of each upstream, in the order of the configuration.
    pub(crate) fn statuses(&self) -> Vec<UpstreamStatus> {
        let plan = self.plan.load();
        let mut statuses = Vec::new();
        for cluster in plan.clusters.values() {
            let backends = cluster.balancer.backends();
            for (upstream, backend) in cluster.upstreams.iter().zip(&backends) {
                let server = self.demo.as_ref().and_then(|demo| demo.server(upstream.id()));
                statuses.push(upstream.status(backend, server.map(Server::is_running)));
            }
        }
        statuses
    }

    /// Reports a connection that ended before its first request.
    pub(crate) fn connection_failed(
        &self,
        problem: &'static str,
        client: IpAddr,
        reason: impl Display,
    ) {
        self.metrics.count_problem(problem);
        self.warnings.connection_failed(problem, client, reason);
    }
}
