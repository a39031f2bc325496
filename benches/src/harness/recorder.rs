//! The `metrics` recorder for the benchmarks that report metrics.

use std::sync::Once;

use metrics_exporter_prometheus::PrometheusBuilder;

/// Installs a Prometheus recorder for the whole process, unless an earlier benchmark has done so.
///
/// # Panics
///
/// Panics if the process has another recorder.
pub fn install() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        PrometheusBuilder::new().install_recorder().expect("there is no other recorder");
    });
}
