//! Decides how many keys the queue accepts.
//!
//! Only the success of another write can tell bad writes from an outage. If bad writes filled the queue, it would stay
//! full forever. So a queue that is stuck accepts one more key now and then, and a batch of them once the store works.

use std::time::Duration;

use voussoir_core::Nanos;

use super::builder::Options;

const STUCK_AFTER: Duration = Duration::from_secs(60);

pub(super) struct Admission {
    capacity: usize,
    batch_size: usize,
    limit: usize,
    /// The number of keys when the queue was last stuck, until it is below its capacity again.
    stuck_keys: Option<usize>,
    /// The time of the first failure since the queue has last had capacity or a success.
    blocked_since: Option<Nanos>,
}

impl Admission {
    pub(super) fn new(options: &Options) -> Self {
        let Options { capacity, batch_size, .. } = *options;
        Self { capacity, batch_size, limit: capacity, stuck_keys: None, blocked_since: None }
    }

    /// Returns whether a queue with this number of keys accepts another one.
    pub(super) fn accepts(&self, keys: usize) -> bool {
        keys < self.limit
    }

    /// Records the result of a batch, after which the queue has this number of keys.
    pub(super) fn update(&mut self, keys: usize, is_success: bool, now: Nanos) {
        if keys < self.capacity {
            self.stuck_keys = None;
            self.limit = self.capacity;
        }
        if is_success && let Some(stuck_keys) = self.stuck_keys {
            self.limit = stuck_keys.min(keys).saturating_add(self.batch_size);
        }
        if is_success || self.accepts(keys) {
            self.blocked_since = None;
            return;
        }

        let since = *self.blocked_since.get_or_insert(now);
        if now.saturating_duration_since(since) >= STUCK_AFTER {
            self.stuck_keys = Some(keys);
            self.limit = keys + 1;
            self.blocked_since = None;
        }
    }
}
