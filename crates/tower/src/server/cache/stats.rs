//! The counters of a cache layer, for operators.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Counts of what a [`CacheLayer`](crate::CacheLayer) and its clones have done.
///
/// Each request counts once among `hits`, `stale_hits`, `misses`, and `bypassed`. Alert on
/// `stale_on_error`, because these responses hide an outage from the metrics of your clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[non_exhaustive]
pub struct CacheLayerStats {
    /// Requests that got a fresh response from the cache.
    pub hits: u64,
    /// Requests that got a stale response during its refresh (`stale-while-revalidate`).
    pub stale_hits: u64,
    /// Requests that found no response that they could use immediately.
    pub misses: u64,
    /// Misses that got the response to another request (request collapsing).
    pub collapsed: u64,
    /// Misses that waited for the whole [`max_wait`](crate::CacheLayer::max_wait), and then called
    /// the service.
    pub wait_timeouts: u64,
    /// Misses that got a stale response because the service failed or was late (`stale-if-error`).
    pub stale_on_error: u64,
    /// Requests that the cache must not answer, such as those with `POST` or `Authorization`.
    pub bypassed: u64,
    /// Calls of the service for misses and refreshes.
    pub fetches: u64,
    /// Fetches that ended with an error, or with status 429 or 5xx. Canceled fetches do not count.
    pub failed_fetches: u64,
    /// The bytes of the capacity that are in use now.
    pub bytes: u64,
}

impl CacheLayerStats {
    /// Returns the share of `hits` and `stale_hits` among the requests that did not bypass the
    /// cache, or 0 before the first one.
    pub fn hit_ratio(&self) -> f64 {
        let hits = self.hits.saturating_add(self.stale_hits);
        hits as f64 / hits.saturating_add(self.misses).max(1) as f64
    }
}

#[derive(Default)]
pub(super) struct Counters {
    pub(super) hits: Counter,
    pub(super) stale_hits: Counter,
    pub(super) misses: Counter,
    pub(super) collapsed: Counter,
    pub(super) wait_timeouts: Counter,
    pub(super) stale_on_error: Counter,
    pub(super) bypassed: Counter,
    pub(super) fetches: Counter,
    pub(super) failed_fetches: Counter,
}

#[derive(Default)]
pub(super) struct Counter(AtomicU64);

impl Counters {
    pub(super) fn get(&self, bytes: u64) -> CacheLayerStats {
        CacheLayerStats {
            hits: self.hits.get(),
            stale_hits: self.stale_hits.get(),
            misses: self.misses.get(),
            collapsed: self.collapsed.get(),
            wait_timeouts: self.wait_timeouts.get(),
            stale_on_error: self.stale_on_error.get(),
            bypassed: self.bypassed.get(),
            fetches: self.fetches.get(),
            failed_fetches: self.failed_fetches.get(),
            bytes,
        }
    }
}

impl Counter {
    pub(super) fn increment(&self) {
        self.0.fetch_add(1, Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}
