//! Counts, for each client, the requests that are waiting for a response from one upstream.

use std::array;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use super::context::RequestContext;

/// The number of counters. Each client is hashed to one of them and may share it with others, so
/// counting needs no lock and no allocation.
const COUNTERS: usize = 128;

#[derive(Debug)]
pub(super) struct Waiting([AtomicU32; COUNTERS]);

impl Waiting {
    /// Adds a request, and returns the new value of its client's counter.
    pub(super) fn add(&self, request: &RequestContext) -> u32 {
        self.counter(request).fetch_add(1, Relaxed) + 1
    }

    pub(super) fn remove(&self, request: &RequestContext) {
        self.counter(request).fetch_sub(1, Relaxed);
    }

    fn counter(&self, request: &RequestContext) -> &AtomicU32 {
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&request.client);
        &self.0[hash as usize % COUNTERS]
    }
}

impl Default for Waiting {
    fn default() -> Self {
        Self(array::from_fn(|_| 0.into()))
    }
}
