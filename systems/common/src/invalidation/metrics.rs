//! The statistics of an invalidator, for Prometheus.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use voussoir::redis::CacheInvalidator;

pub(super) struct Stats<K, V>(pub(super) CacheInvalidator<K, V>);

impl<K: Send + Sync + 'static, V: Send + Sync + 'static> Collector for Stats<K, V> {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let stats = self.0.stats();
        let mut encode = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(to.encode_descriptor(name, help, None, metric.metric_type())?)
        };

        let staleness = ConstGauge::new(stats.staleness.as_secs_f64());
        encode("staleness_seconds", "Time since the cache was last up to date", &staleness)?;
        let pending = ConstGauge::new(stats.pending as f64);
        encode("pending", "Removals that have not reached Redis", &pending)?;

        let counters = [
            ("sent", "Removals of this node", stats.sent),
            ("received", "Removals of other nodes", stats.received),
            ("resets", "Clears after removals may have been missed", stats.resets),
            ("escalations", "Clears of the other nodes in place of a key", stats.escalations),
        ];
        for (name, help, count) in counters {
            encode(name, help, &ConstCounter::new(count))?;
        }
        Ok(())
    }
}

impl<K, V> fmt::Debug for Stats<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
