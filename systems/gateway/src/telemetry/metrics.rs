//! The metrics for Prometheus.

use std::fmt;
use std::sync::atomic::AtomicU64;

use common::limits::ForgottenKeys;
use common::metrics::register;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use voussoir::redis::Redis;

use crate::body::budget::Budget;
use crate::config::Tls;
use crate::protocol::tls;
use crate::telemetry::log_entry::unix_time;
use crate::telemetry::request_metrics::RequestFamilies;
use crate::telemetry::upstream_status::{STATES, UpstreamStatus};

/// The content type of the classic Prometheus text format, which is older than `OpenMetrics`.
pub(crate) const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The names and values of `N` labels.
type Labels<const N: usize> = [(&'static str, String); N];

/// All metrics.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) allowed: Counter,
    pub(crate) denied: Counter,
    pub(crate) retries: Counter,
    pub(crate) ejections: Counter,
    pub(crate) upstreams: RequestFamilies,
    pub(crate) routes: RequestFamilies,
    pub(crate) overdue_leases: Gauge,
    pub(crate) lost_lines: Counter,
    pub(crate) reloaded_at: Gauge<f64, AtomicU64>,
    pub(crate) reload_failed: Gauge,
    pub(crate) forgotten_keys: ForgottenKeys,
    problems: Family<[(&'static str, &'static str); 1], Counter>,
    states: Family<Labels<2>, Gauge>,
    expiry: Gauge<f64, AtomicU64>,
    clients: Gauge,
    connections: Gauge,
    registry: Registry,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let mut registry = common::process::registry();
        let all = registry.sub_registry_with_prefix("gateway");
        all.register("build", "The program", Info::new([("version", env!("CARGO_PKG_VERSION"))]));

        Self {
            upstreams: RequestFamilies::new(all, "upstream"),
            routes: RequestFamilies::new(all, "route"),
            allowed: register(all, "requests_allowed", "Requests that the gateway accepted"),
            denied: register(all, "requests_denied", "Requests that the gateway rejected"),
            retries: register(all, "retries", "Requests that were sent again"),
            ejections: register(all, "ejections", "Times that an upstream was ejected"),
            problems: register(all, "problems", "Rejections and failures by their cause"),
            states: register(all, "upstream_state", "1 for the current state"),
            clients: register(all, "clients", "Clients that the limiters track"),
            connections: register(all, "connections", "Open connections of clients"),
            overdue_leases: register(all, "overdue_leases", "Servers that stay without a lease"),
            lost_lines: register(all, "log_lost_lines", "Lines that the access log dropped"),
            reloaded_at: register(
                all,
                "reload_time_seconds",
                "Last successful reload as Unix time",
            ),
            reload_failed: register(all, "reload_failed", "1 if the last reload failed"),
            expiry: register(
                all,
                "certificate_expiry_time_seconds",
                "Earliest expiry as Unix time",
            ),
            forgotten_keys: ForgottenKeys::register(&mut registry),
            registry,
        }
    }

    pub(crate) fn watch_redis(&mut self, redis: &Redis) {
        common::limits::register_metrics(&mut self.registry, redis);
    }

    pub(crate) fn watch_budget(&mut self, budget: &Budget) {
        let all = self.registry.sub_registry_with_prefix("gateway");
        all.register(
            "transcode_memory_bytes",
            "Memory that is charged for transcoded requests",
            budget.memory.used.clone(),
        );
        all.register(
            "client_disk_bytes",
            "The size of all temporary files",
            budget.disk.used.clone(),
        );
        all.register(
            "temporary_files",
            "Bodies that did not fit into memory",
            budget.files.clone(),
        );
        all.register(
            "full_buffers",
            "Bodies that streamed because they got no more disk space",
            budget.full_spools.clone(),
        );
    }

    pub(crate) fn count_problem(&self, name: &'static str) {
        self.problems.get_or_create(&[("type", name)]).inc();
    }

    pub(crate) fn note_certificates(&self, config: &Tls) {
        self.expiry
            .set(tls::first_expiry(config).map_or(f64::NAN, |(end, _)| end.as_secs() as f64));
    }

    pub(crate) fn note_reload(&self) {
        self.reload_failed.set(0);
        self.reloaded_at.set(unix_time());
    }

    /// Returns all metrics in the text format of `OpenMetrics`.
    pub(crate) fn text(
        &self,
        clients: usize,
        connections: usize,
        upstreams: &[UpstreamStatus],
    ) -> Result<String, fmt::Error> {
        self.clients.set(clients.try_into().unwrap_or(i64::MAX));
        self.connections.set(connections.try_into().unwrap_or(i64::MAX));

        // Rebuild the state gauges from scratch, so that removed upstreams disappear from them.
        self.states.clear();
        for status in upstreams {
            let in_flight = status.in_flight.try_into().unwrap_or(i64::MAX);
            self.upstreams.get(&status.id).in_flight.set(in_flight);
            for state in STATES {
                let labels = [("upstream", status.id.clone()), ("state", state.to_owned())];
                self.states.get_or_create(&labels).set((state == status.state).into());
            }
        }

        let mut text = String::new();
        encode(&mut text, &self.registry)?;
        Ok(text)
    }
}

/// Converts `OpenMetrics` to the older Prometheus text format, which `promtool` expects. In that
/// format, `HELP` and `TYPE` lines include the name's suffix, such as `_total`.
pub(crate) fn to_prometheus_text(open_metrics: &str) -> String {
    let mut text = String::new();
    let mut help = "";

    for line in open_metrics.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "HELP", _, description] => help = description,
            ["#", "TYPE", name, kind] => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", kind),
                    "info" => ("_info", "gauge"),
                    _ => ("", kind),
                };
                text.extend(["# HELP ", name, suffix, " ", help, "\n"]);
                text.extend(["# TYPE ", name, suffix, " ", kind, "\n"]);
            }
            ["#", ..] => {}
            _ => text.extend([line, "\n"]),
        }
    }
    text
}
