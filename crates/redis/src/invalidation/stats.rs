use std::time::Duration;

use crate::counter::Counter;

#[cfg(feature = "metrics")]
const STALENESS: &str = "cache_invalidation_staleness_seconds";
#[cfg(feature = "metrics")]
const PENDING: &str = "cache_invalidation_pending";

/// The state and counters of a [`CacheInvalidator`](crate::CacheInvalidator). The counters start at
/// 0 and only increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct InvalidatorStats {
    /// The time since this node last read to the end of the log, or else since it started. It has
    /// applied every removal that reached Redis before then. While Redis is healthy, this is at
    /// most about one poll interval.
    #[cfg_attr(feature = "serde", serde(with = "voussoir_core::duration"))]
    pub staleness: Duration,
    /// The number of this node's removals that Redis has not confirmed yet.
    pub pending: u64,
    /// The number of this node's removals that Redis has confirmed. Those of one key count as one
    /// if they were waiting together.
    pub sent: u64,
    /// The number of removals from other nodes that this node has applied.
    pub received: u64,
    /// The times that this node has cleared its cache because it may have missed a removal, not
    /// counting the first clear at startup.
    pub resets: u64,
    /// The times that this node has cleared the other nodes' caches, because its outbox was full, a
    /// key was too long, or Redis lost a removal.
    pub escalations: u64,
}

pub(super) struct Counters {
    #[cfg(feature = "metrics")]
    name: String,
    pub(super) sent: Counter,
    pub(super) received: Counter,
    pub(super) resets: Counter,
    pub(super) escalations: Counter,
}

impl Counters {
    pub(super) fn new(name: &str) -> Self {
        #[cfg(feature = "metrics")]
        {
            metrics::describe_gauge!(STALENESS, "Time since the cache was last up to date.");
            metrics::describe_gauge!(PENDING, "Removals that have not reached Redis.");
        }

        let counter = |metric, help| Counter::new(metric, help, ("cache", name));
        Self {
            #[cfg(feature = "metrics")]
            name: name.to_owned(),
            sent: counter("cache_invalidation_sent_total", "Removals sent to Redis."),
            received: counter("cache_invalidation_received_total", "Removals of other nodes."),
            resets: counter(
                "cache_invalidation_resets_total",
                "Times that the cache was cleared because it may have missed a removal.",
            ),
            escalations: counter(
                "cache_invalidation_escalations_total",
                "Times that other nodes were cleared because a key could not be delivered.",
            ),
        }
    }

    pub(super) fn stats(&self, staleness: Duration, pending: u64) -> InvalidatorStats {
        InvalidatorStats {
            staleness,
            pending,
            sent: self.sent.get(),
            received: self.received.get(),
            resets: self.resets.get(),
            escalations: self.escalations.get(),
        }
    }

    #[cfg_attr(not(feature = "metrics"), expect(unused_variables, clippy::unused_self))]
    pub(super) fn export(&self, stats: &InvalidatorStats) {
        #[cfg(feature = "metrics")]
        {
            metrics::gauge!(STALENESS, "cache" => self.name.clone()).set(stats.staleness);
            metrics::gauge!(PENDING, "cache" => self.name.clone()).set(stats.pending as f64);
        }
    }
}
