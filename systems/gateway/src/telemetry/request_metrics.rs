//! Request metrics for each upstream and each route. Counting a successful request only updates
//! atomic counters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use std::{array, fmt};

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use serde::Serialize;

/// The status of a request whose client disconnected before the response, as in nginx.
pub(crate) const CLIENT_LEFT: u16 = 499;

/// The upper bounds of the latency histogram's buckets, in seconds. They are at most 50 % apart, so
/// that the quantiles in the dashboard are good estimates.
pub(crate) const BUCKETS: [f64; 29] = [
    0.001, 0.0015, 0.002, 0.003, 0.004, 0.005, 0.007, 0.01, 0.015, 0.02, 0.03, 0.04, 0.05, 0.07,
    0.1, 0.15, 0.2, 0.3, 0.4, 0.5, 0.7, 1.0, 1.5, 2.0, 3.0, 4.0, 5.0, 7.0, 10.0,
];

/// The metrics of all upstreams or of all routes.
#[derive(Clone, Debug)]
pub(crate) struct RequestFamilies {
    /// The name of the Prometheus label, which is `upstream` or `route`.
    label: &'static str,
    members: Arc<Mutex<BTreeMap<String, Arc<RequestMetrics>>>>,
}

/// The metrics of one upstream or one route.
#[derive(Debug)]
pub(crate) struct RequestMetrics {
    pub(crate) name: Arc<str>,
    pub(crate) in_flight: Gauge,
    /// The cause of the latest failure, which operators see as the reason if the upstream is
    /// ejected.
    pub(crate) last_failure: Mutex<String>,
    /// The number of responses, indexed by their three-digit status code.
    responses: [AtomicU64; 1000],
    /// The number of requests that got no complete response, or whose gRPC status reported a
    /// failure.
    unanswered: Counter,
    latencies: [AtomicU64; BUCKETS.len() + 1],
    total_micros: AtomicU64,
}

/// The counters of the requests to one upstream or on one route.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct RequestCounts {
    /// The number of requests.
    pub requests: u64,
    /// The number of requests that ended with a status of 500 or above, with a gRPC failure, or
    /// without a complete response.
    pub failures: u64,
    /// The number of `failures` with status 499, which a route records if the client disconnects
    /// before the response.
    pub canceled: u64,
    /// The number of requests in each of the [`BUCKETS`](Self::BUCKETS), followed by the number
    /// that were slower than the last bucket.
    pub latencies: [u64; BUCKETS.len() + 1],
}

impl RequestCounts {
    /// The upper bounds of the latency histogram's buckets, in seconds.
    pub const BUCKETS: &[f64] = &BUCKETS;
}

impl RequestFamilies {
    pub(crate) fn new(all: &mut Registry, label: &'static str) -> Self {
        let families = Self { label, members: Arc::default() };
        all.sub_registry_with_prefix(label).register_collector(Box::new(families.clone()));
        families
    }

    pub(crate) fn get(&self, name: &str) -> Arc<RequestMetrics> {
        let new = || RequestMetrics {
            name: name.into(),
            in_flight: Gauge::default(),
            last_failure: Mutex::default(),
            responses: array::from_fn(|_| 0.into()),
            unanswered: Counter::default(),
            latencies: Default::default(),
            total_micros: 0.into(),
        };

        let mut members = self.members.lock();
        if !members.contains_key(name) {
            forget_unused(&mut members);
        }
        Arc::clone(members.entry(name.to_owned()).or_insert_with(|| Arc::new(new())))
    }
}

impl Collector for RequestFamilies {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        type Encode = fn(&RequestMetrics, MetricEncoder<'_>) -> fmt::Result;

        let mut members = self.members.lock();
        forget_unused(&mut members);

        let mut encode = |name, help, kind, encode: Encode| {
            let mut family = to.encode_descriptor(name, help, None, kind)?;
            members.values().try_for_each(|metrics| {
                encode(metrics, family.encode_family(&[(self.label, &*metrics.name)])?)
            })
        };

        encode("in_flight", "Requests in flight", MetricType::Gauge, |it, to| {
            it.in_flight.encode(to)
        })?;
        let help = "Requests without a complete response";
        encode("unanswered", help, MetricType::Counter, |it, to| it.unanswered.encode(to))?;
        let help = "Time to the response headers, or to the failure";
        encode("latency_seconds", help, MetricType::Histogram, RequestMetrics::encode_latencies)?;

        let mut family =
            to.encode_descriptor("responses", "Responses by status", None, MetricType::Counter)?;
        for (name, metrics) in members.iter() {
            for (code, count) in values(&metrics.responses).enumerate().filter(|(_, n)| *n > 0) {
                let labels = [(self.label, name.clone()), ("code", code.to_string())];
                ConstCounter::new(count).encode(family.encode_family(&labels)?)?;
            }
        }
        Ok(())
    }
}

impl RequestMetrics {
    /// Counts a request, with the status of its response if it got one.
    pub(crate) fn count(&self, status: Option<u16>, latency: Duration) {
        if let Some(status) = status {
            self.responses[usize::from(status)].fetch_add(1, Relaxed);
        }
        if status.is_none_or(|status| status == CLIENT_LEFT) {
            self.unanswered.inc();
        }

        let bucket = BUCKETS.partition_point(|limit| *limit < latency.as_secs_f64());
        self.latencies[bucket].fetch_add(1, Relaxed);
        self.total_micros.fetch_add(latency.as_micros().try_into().unwrap_or(u64::MAX), Relaxed);
    }

    /// Counts a failure that the HTTP status does not show, such as a broken body or a gRPC error.
    pub(crate) fn count_late_failure(&self, cause: String) {
        self.unanswered.inc();
        *self.last_failure.lock() = cause;
    }

    pub(crate) fn counts(&self) -> RequestCounts {
        let latencies = self.latencies.each_ref().map(|counter| counter.load(Relaxed));
        let failures = values(&self.responses[500..]).sum::<u64>() + self.unanswered.get();
        let canceled = self.responses[usize::from(CLIENT_LEFT)].load(Relaxed);
        RequestCounts { requests: latencies.iter().sum(), failures, canceled, latencies }
    }

    fn encode_latencies(&self, mut to: MetricEncoder<'_>) -> fmt::Result {
        let total = Duration::from_micros(self.total_micros.load(Relaxed));
        let limits = BUCKETS.into_iter().chain([f64::INFINITY]);
        let buckets: Vec<(f64, u64)> = limits.zip(values(&self.latencies)).collect();
        let count = buckets.iter().map(|(_, count)| count).sum();
        to.encode_histogram::<NoLabelSet>(total.as_secs_f64(), count, &buckets, None)
    }
}

/// Drops the metrics that nothing else refers to, such as those of a removed upstream or route.
fn forget_unused(members: &mut BTreeMap<String, Arc<RequestMetrics>>) {
    members.retain(|_, metrics| Arc::strong_count(metrics) > 1);
}

fn values(counters: &[AtomicU64]) -> impl Iterator<Item = u64> {
    counters.iter().map(|counter| counter.load(Relaxed))
}
