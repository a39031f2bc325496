use alloc::sync::Arc;
use core::any::Any;
use core::fmt;
use std::sync::OnceLock;

use voussoir_core::Nanos;

use super::waiters::{Ticket, Waiters};

/// The load of one key.
pub(crate) struct Load<K, V> {
    pub(crate) key: K,
    pub(crate) hash: u64,
    pub(crate) waiters: Arc<Waiters>,
    /// Set before the waiters are told that the load is done. The first outcome counts.
    pub(crate) outcome: OnceLock<Outcome<V>>,
}

/// How a load ended.
pub(crate) enum Outcome<V> {
    /// It returned this value, for waiters with lower tickets. The others look again.
    Value(V, Ticket),
    /// The loader returned an error, which the cache remembers until the given time.
    Failed(Failure, Nanos),
    /// A value was inserted meanwhile.
    LookAgain,
}

/// An error of any type, shared by all that waited for it.
#[derive(Clone)]
pub(crate) struct Failure(Arc<dyn Any + Send + Sync>);

impl<K, V> Load<K, V> {
    pub(crate) fn new(key: K, hash: u64, thread: u64) -> Self {
        let waiters = Arc::new(Waiters::new(thread));
        Self { key, hash, waiters, outcome: OnceLock::new() }
    }

    /// Ends the load, and wakes all waiters. Must not run under a lock.
    pub(crate) fn finish(&self, outcome: Outcome<V>) {
        drop(self.outcome.set(outcome));
        self.waiters.finish().into_iter().for_each(core::task::Waker::wake);
    }

    /// Returns until when the error of this load is remembered, or `None` if it has not failed.
    pub(crate) fn remembered_until(&self) -> Option<Nanos> {
        match self.outcome.get() {
            Some(Outcome::Failed(_, until)) => Some(*until),
            _ => None,
        }
    }
}

impl Failure {
    pub(crate) fn new<E: Send + Sync + 'static>(error: Arc<E>) -> Self {
        Self(error)
    }

    /// Returns the error if it is an `E`. Callers of one key may use loaders with different errors.
    pub(crate) fn downcast<E: Send + Sync + 'static>(self) -> Option<Arc<E>> {
        self.0.downcast().ok()
    }
}

/// Shows neither key nor value, because they may be secret.
impl<K, V> fmt::Debug for Load<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Load").field("waiters", &self.waiters).finish_non_exhaustive()
    }
}
