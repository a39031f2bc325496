//! The database metrics. They are global to the process, so that a system cannot forget to register
//! them.

use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

use super::health;

static ROUND_TRIPS: LazyLock<Counter> = LazyLock::new(Counter::default);

static ERRORS: LazyLock<Family<[(&str, &str); 1], Counter>> = LazyLock::new(|| {
    // Create each series at 0. If a series only appeared with its first error, Prometheus's
    // `rate()` would miss that error.
    let errors = Family::<_, Counter>::default();
    for kind in ["unavailable", "timeout", "busy", "disk_full", "invalid"] {
        errors.get_or_create(&[("kind", kind)]).inc_by(0);
    }
    errors
});

static WAITS: LazyLock<Histogram> =
    LazyLock::new(|| Histogram::new(exponential_buckets(0.001, 4.0, 8)));

pub(super) fn count_round_trip() {
    ROUND_TRIPS.inc();
}

pub(super) fn count_error(kind: &'static str) {
    ERRORS.get_or_create(&[("kind", kind)]).inc();
}

pub(super) fn record_wait(time: Duration) {
    WAITS.observe(time.as_secs_f64());
}

/// The collector for the database metrics. It exports nothing while the process has no open
/// database.
#[derive(Debug)]
pub(crate) struct Metrics;

impl Collector for Metrics {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let Some(nodes) = health::all().iter().map(|health| health.nodes()).max() else {
            return Ok(());
        };
        let up = i64::from(health::all_up());

        let mut encode = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(to.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        encode("db_up", "Whether the database passes health checks", &ConstGauge::new(up))?;
        encode("db_nodes", "Live nodes that use the PostgreSQL database", &ConstGauge::new(nodes))?;
        encode("db_errors", "Failed database operations", &*ERRORS)?;
        encode("db_round_trips", "Statements sent to the database", &*ROUND_TRIPS)?;
        encode("db_wait_seconds", "Time spent waiting for a free connection", &*WAITS)
    }
}
