//! Two bulkheads in a row, so that the slow requests of one person cannot take all permits of a node.

use std::hash::Hash;

use voussoir::breaker::{Bulkhead, BulkheadBuilder, BulkheadError, BulkheadRegistry, Permit};

/// A limit for work that runs at the same time: one for each key, and one for all keys together.
#[derive(Clone, Debug)]
pub struct FairBulkhead {
    what: &'static str,
    each: BulkheadRegistry,
    all: Bulkhead,
}

/// The permits of a [`FairBulkhead`]. Dropping them ends the work.
pub type Permits = [Permit; 2];

/// The limit of a [`FairBulkhead`] that has refused the work.
#[derive(Clone, Copy, Debug)]
pub enum Busy {
    /// The key has too much running work of this kind, such as `uploads`.
    Key(&'static str),
    /// All keys together have too much running work.
    Node(BulkheadError),
}

impl FairBulkhead {
    /// Creates limits that refuse work at once. `what` is a plural for messages, such as `uploads`.
    pub fn new(what: &'static str, each: u32, all: u32) -> Self {
        Self::with_options(what, Bulkhead::builder(each), Bulkhead::builder(all))
    }

    /// Creates limits with other options, such as a queue.
    pub fn with_options(what: &'static str, each: BulkheadBuilder, all: BulkheadBuilder) -> Self {
        Self { what, each: BulkheadRegistry::new(each), all: all.build() }
    }

    /// Takes a permit of `key`, and then one of the node.
    ///
    /// # Errors
    ///
    /// Returns the first limit that has no room.
    pub async fn acquire(&self, key: &(impl Hash + ?Sized)) -> Result<Permits, Busy> {
        let own = self.each.get(key).acquire_async().await.map_err(|_| Busy::Key(self.what))?;
        Ok([own, self.all.acquire_async().await.map_err(Busy::Node)?])
    }
}
