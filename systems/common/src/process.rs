//! The metrics of the process. The standard ones have the names that the Prometheus client
//! libraries use.

use std::time::{SystemTime, UNIX_EPOCH};
use std::{fmt, fs};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use tokio::runtime::Handle;

/// The number of clock ticks per second, which is the unit of CPU times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns a metrics registry with the process's start time and [resource usage](register_usage),
/// and with the metrics of this crate's other modules.
pub fn registry() -> Registry {
    let mut all = Registry::default();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let start = ConstGauge::new(now.as_secs_f64());
    all.register("process_start_time_seconds", "Start as Unix time", start);

    register_usage(&mut all);
    #[cfg(feature = "store")]
    all.register_collector(Box::new(crate::db::metrics::Metrics));
    #[cfg(feature = "store")]
    crate::jobs::register_metrics(&mut all);
    #[cfg(feature = "objects")]
    crate::objects::register_metrics(&mut all);
    #[cfg(feature = "redis")]
    crate::broadcast::register_metrics(&mut all);

    all
}

/// Registers the number of tokio tasks and of dropped log lines. On Linux, also registers the CPU
/// time, memory usage, and open files.
pub fn register_usage(all: &mut Registry) {
    all.sub_registry_with_prefix("process").register_collector(Box::new(Usage));
}

#[derive(Debug)]
struct Usage;

impl Collector for Usage {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let mut encode = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(to.encode_descriptor(name, help, None, metric.metric_type())?)
        };

        if let Ok(runtime) = Handle::try_current() {
            let tasks = runtime.metrics().num_alive_tasks() as u64;
            encode("tasks", "Tasks of tokio", &ConstGauge::new(tasks))?;
        }

        let dropped = ConstCounter::new(crate::log::dropped_lines());
        encode("dropped_log_lines", "Lines that the output was too slow for", &dropped)?;

        let Some((seconds, bytes, files)) = read_usage() else { return Ok(()) };
        encode("cpu_seconds", "CPU time", &ConstCounter::new(seconds))?;
        encode("resident_memory_bytes", "Memory in use", &ConstGauge::new(bytes))?;
        encode("open_fds", "Open files and sockets", &ConstGauge::new(files))
    }
}

fn read_usage() -> Option<(f64, u64, u64)> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // Skip past the program's name, which can contain spaces. `utime` and `stime` are the 12th and
    // 13th fields after it.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: f64 = times.filter_map(|ticks| ticks.parse::<f64>().ok()).sum();

    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib: u64 = status.split_once("VmRSS:")?.1.split_whitespace().next()?.parse().ok()?;
    let files = fs::read_dir("/proc/self/fd").ok()?.count();

    Some((ticks / TICKS_PER_SECOND, kib * 1024, files as u64))
}
