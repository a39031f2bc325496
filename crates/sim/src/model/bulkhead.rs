//! Load shedding in servers, with voussoir's bulkhead.

use voussoir_breaker::Bulkhead;

use crate::scenario::Scenario;

/// The kind of [`Bulkhead`] that each server in a [`Scenario`] uses to shed load.
///
/// It has one permit per worker, held until the work is done, and the scenario's
/// [`queue`](Scenario::queue). A call waits for at most the timeout, and gets status 503 if it is
/// rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum ServerBulkhead {
    /// Calls are served in the order in which they arrive, whoever sent them.
    Unkeyed,
    /// Each [account](crate::Call::account) gets a fair share.
    ByAccount,
}

impl Scenario {
    pub(crate) fn new_bulkhead(&self, weight: u32) -> Option<Bulkhead> {
        // Neither product overflows a `u32`, because validation limits the queue, the workers, and
        // the weight.
        let queue = self.queue.map_or(u32::MAX, |places| places as u32 * weight);
        let options = Bulkhead::builder(self.workers as u32 * weight).queue(queue, self.timeout);

        self.bulkhead.map(|_| options.build())
    }
}
