//! The counters of a cache layer, for operators.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Statistics for a [`CacheLayer`](crate::CacheLayer) and its clones.
///
/// Each request is counted in exactly one of `hits`, `stale_hits`, `misses`, and `bypassed`. Set an
/// alert on `stale_on_error`: clients still get a response in that case, so the outage does not
/// show up in their error rates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) struct CacheLayerStats {
    /// Requests that got a fresh response from the cache.
    pub(crate) hits: u64,
    /// Requests that got a stale response while it was being refreshed (`stale-while-revalidate`).
    pub(crate) stale_hits: u64,
    /// Requests that the cache could not answer immediately.
    pub(crate) misses: u64,
    /// Misses that were answered with a response that another request fetched (request collapsing).
    pub(crate) collapsed: u64,
    /// Misses that waited for the whole [`max_wait`](crate::CacheLayer::max_wait), and then called
    /// the service.
    pub(crate) wait_timeouts: u64,
    /// Misses that got a stale response because the service failed or was too slow
    /// (`stale-if-error`).
    pub(crate) stale_on_error: u64,
    /// Requests that skipped the cache, such as `POST` requests and requests with `Authorization`.
    pub(crate) bypassed: u64,
    /// Calls that the layer made to the service for misses and refreshes.
    pub(crate) fetches: u64,
    /// Fetches that ended with an error, status 429, or a 5xx status other than 501. Canceled
    /// fetches do not count.
    pub(crate) failed_fetches: u64,
    /// The number of bytes of the cache's capacity that are currently in use.
    pub(crate) bytes: u64,
}

impl CacheLayerStats {
    /// Returns the fraction of requests that were `hits` or `stale_hits`, leaving out requests that
    /// bypassed the cache. Returns 0 if there have been no requests to count.
    pub(crate) fn hit_ratio(&self) -> f64 {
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
