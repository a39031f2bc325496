//! The metrics of one node, for Prometheus and for the web page.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use common::metrics::BUCKETS;
use common::server::Rejections;
use parking_lot::Mutex;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use crate::db::DiskState;
use crate::error::Failure;
use crate::message::Status;

type Peer = [(&'static str, String); 1];

pub(crate) struct Metrics {
    pub(crate) commands: Counter,
    pub(crate) seconds: Counter<f64, AtomicU64>,
    pub(crate) failures: Counter,
    pub(crate) last_failure: Mutex<Option<String>>,
    pub(crate) throttled: Counter,
    pub(crate) repairs: Counter,
    pub(crate) anti_entropy_failures: Counter,
    pub(crate) future_records: Counter,
    pub(crate) rejections: Rejections,
    latency: Histogram,
    peer_failures: Family<Peer, Counter>,
    peer_latency: Family<Peer, Histogram, fn() -> Histogram>,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Self {
            commands: Counter::default(),
            seconds: Counter::default(),
            failures: Counter::default(),
            last_failure: Mutex::default(),
            throttled: Counter::default(),
            repairs: Counter::default(),
            anti_entropy_failures: Counter::default(),
            future_records: Counter::default(),
            rejections: Rejections::default(),
            latency: Histogram::new(BUCKETS),
            peer_failures: Family::default(),
            peer_latency: Family::new_with_constructor(|| Histogram::new(BUCKETS)),
        }
    }

    /// Counts a command. An invalid command does not count as a failure, so that clients cannot
    /// trigger an alert by sending garbage.
    pub(crate) fn on_command(&self, time: Duration, failure: Option<&Failure>) {
        self.commands.inc();
        self.seconds.inc_by(time.as_secs_f64());
        self.latency.observe(time.as_secs_f64());

        if let Some(failure @ (Failure::Unavailable(_) | Failure::Indeterminate(_))) = failure {
            self.failures.inc();
            *self.last_failure.lock() = Some(failure.to_string());
        }
    }

    /// Counts a request to another node.
    pub(crate) fn on_request(&self, to: &str, time: Duration, failed: bool) {
        let peer = [("peer", to.to_owned())];
        self.peer_latency.get_or_create(&peer).observe(time.as_secs_f64());
        self.peer_failures.get_or_create(&peer).inc_by(failed.into());
    }

    /// Returns the body of `/metrics`. `strangers` counts the cluster members whose address is now
    /// used by a different node or cluster.
    pub(crate) fn text(&self, status: &Status, strangers: usize) -> String {
        let mut registry = Registry::default();
        common::process::register_usage(&mut registry);
        let all = registry.sub_registry_with_prefix("kv");

        all.register("commands", "Commands of clients", self.commands.clone());
        all.register("failures", "Valid commands that failed", self.failures.clone());
        all.register("latency_seconds", "Time of commands", self.latency.clone());
        all.register("peer_failures", "Failed requests to a node", self.peer_failures.clone());
        all.register("peer_latency_seconds", "Time of requests", self.peer_latency.clone());
        self.rejections.register(all);

        all.register("repairs", "Records that a replica lacked", self.repairs.clone());
        all.register("future_records", "Records that were rejected", self.future_records.clone());
        all.register(
            "throttled",
            "Commands beyond the share of their client",
            self.throttled.clone(),
        );
        let failures = self.anti_entropy_failures.clone();
        all.register(
            "anti_entropy_failures",
            "Failed comparisons with a node that is up",
            failures,
        );

        let waiting_for = Family::<Peer, Gauge>::default();
        for node in status.waiting_for.keys() {
            waiting_for.get_or_create(&[("peer", node.clone())]).set(1);
        }
        all.register("waiting_for", "1 for each node that this one waits for", waiting_for);

        let disk_is = |state| usize::from(status.disk == state);
        for (name, help, value) in [
            ("healthy", "1 while /healthz succeeds", status.problem.is_none().into()),
            ("disk_full", "1 while only deletions can be written", disk_is(DiskState::Full)),
            ("disk_hung", "1 while a write does not return", disk_is(DiskState::Hung)),
            ("disk_failed", "1 after a failed read or write", disk_is(DiskState::Failed)),
            ("peers_foreign", "Members whose address another cluster or node has", strangers),
            ("copies", "Keys on this node", status.keys),
            ("hints", "Writes kept for others", status.hints.iter().map(|hints| hints.1).sum()),
            ("peers_down", "Members that count as down", status.down.len()),
            ("recovering", "1 while this replica answers no reads", status.recovering.into()),
            ("wrong_clock", "1 while most clocks disagree", status.wrong_clock.is_some().into()),
        ] {
            all.register(name, help, ConstGauge::new(value as u64));
        }

        let mut text = String::new();
        // Ignore the result, because writing to a `String` cannot fail.
        let _ = encode(&mut text, &registry);
        text
    }
}
