use alloc::string::String;
use alloc::vec::Vec;
use core::error::Error;
use core::future::Future;

use voussoir_core::Nanos;

use super::stored_limit::{StoredLimit, StoredState};
use crate::decision::Decision;

/// A store that keeps the states of limits for several processes.
///
/// To keep them in a database with transactions, read and lock the states of all keys, call
/// [`StoreReply::decide`] with the time of the database, and write the states back if it changed them.
pub trait LimitStore: Send + Sync + 'static {
    /// Why the store could not decide.
    type Error: Error + Send + Sync + 'static;

    /// Counts a request of this cost under all limits if all of them allow it, in one atomic step.
    ///
    /// The reply has the states from before this step.
    fn check(
        &self,
        entries: &[StoreEntry],
        cost: u32,
    ) -> impl Future<Output = Result<StoreReply, Self::Error>> + Send;

    /// Deletes the states of these keys.
    fn reset(&self, entries: &[StoreEntry])
    -> impl Future<Output = Result<(), Self::Error>> + Send;
}

/// A limit, and the key in the store under which it counts a request.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoreEntry {
    /// The key. It contains the text of the limit, so a changed limit starts with new states.
    pub key: String,
    /// The limit.
    pub limit: StoredLimit,
}

impl StoreEntry {
    /// Creates an entry, for tests of a store.
    pub fn new(key: impl Into<String>, limit: StoredLimit) -> Self {
        Self { key: key.into(), limit }
    }
}

/// The time of the store, and the states of all keys of a request, in the order of its entries.
#[derive(Clone, Debug)]
pub struct StoreReply {
    /// The time at which the store decided, in whole microseconds.
    pub now: Nanos,
    /// The states.
    pub states: Vec<StoredState>,
}

impl StoreReply {
    /// Decides on a request of this cost, and counts it in all states if all limits allow it.
    ///
    /// [`Decision::limit_index`] is the index of the entry that decided.
    pub fn decide(&mut self, entries: &[StoreEntry], cost: u32) -> Decision {
        let now = self.now;
        let strictest = |states: &[StoredState]| {
            let each = entries.iter().zip(states);
            Decision::strictest(each.map(|(entry, state)| entry.limit.peek_at(now, state, cost)))
        };
        let decision = strictest(&self.states);
        for (entry, state) in entries.iter().zip(&mut self.states) {
            if decision.is_allowed() {
                let _ = entry.limit.check_at(now, state, cost);
            } else if entry.limit.peek_at(now, state, cost).is_clock_behind() {
                entry.limit.recover_clock_at(now, state);
            }
        }
        // The repair changed what the denial is based on.
        if decision.is_clock_behind() { strictest(&self.states) } else { decision }
    }
}
