//! Counts the requests that wait for the response of one upstream, for each client.

use std::array;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use super::context::RequestContext;

/// Clients share this many counters by the hashes of their networks, so counting needs no lock and no allocation.
const COUNTERS: usize = 128;

#[derive(Debug)]
pub(super) struct Waiting([AtomicU32; COUNTERS]);

impl Waiting {
    /// Adds a request, and returns how many its client has now.
    pub(super) fn add(&self, request: &RequestContext) -> u32 {
        self.counter(request).fetch_add(1, Relaxed) + 1
    }

    pub(super) fn remove(&self, request: &RequestContext) {
        self.counter(request).fetch_sub(1, Relaxed);
    }

    /// Returns whether one client has more than half of the requests, or `None` if there are none.
    pub(super) fn has_majority(&self) -> Option<bool> {
        let counts = self.0.each_ref().map(|counter| counter.load(Relaxed));
        let total: u32 = counts.iter().sum();
        (total > 0).then(|| counts.iter().any(|count| *count > total / 2))
    }

    fn counter(&self, request: &RequestContext) -> &AtomicU32 {
        &self.0[request.network as usize % COUNTERS]
    }
}

impl Default for Waiting {
    fn default() -> Self {
        Self(array::from_fn(|_| 0.into()))
    }
}
