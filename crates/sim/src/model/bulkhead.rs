//! Load shedding in servers, with voussoir's bulkhead.

use voussoir_breaker::Bulkhead;

use crate::model::call::Call;
use crate::scenario::Scenario;

/// The kind of [`Bulkhead`] that each server of a [`Scenario`] has in front of its workers, for
/// load shedding.
///
/// It has a permit for each worker, and the [`queue`](Scenario::queue) of the server. A call waits
/// for at most the timeout, and holds its permit until the work ends. A refused call gets
/// status 503.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(rename_all = "snake_case"))]
#[non_exhaustive]
pub enum ServerBulkhead {
    /// Calls have no key, so they are served in the order of their arrival.
    Unkeyed,
    /// Each [account](Call::account) gets a fair share.
    ByAccount,
}

impl Scenario {
    /// Creates the bulkhead of a server with this weight, if servers have one.
    pub(crate) fn new_bulkhead(&self, weight: u32) -> Option<Bulkhead> {
        // The limits of the options keep both products below 2^32.
        let queue = self.queue.map_or(u32::MAX, |places| places as u32 * weight);
        let options = Bulkhead::builder(self.workers as u32 * weight).queue(queue, self.timeout);

        self.bulkhead.map(|_| options.build())
    }
}

impl ServerBulkhead {
    /// Returns the handle through which `call` asks for a permit.
    pub(crate) fn handle(self, bulkhead: &Bulkhead, call: Call) -> Bulkhead {
        match self {
            Self::Unkeyed => bulkhead.clone(),
            Self::ByAccount => bulkhead.for_key(&call.account()),
        }
    }
}
