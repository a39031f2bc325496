//! A handle for background tasks and observers, which must not keep their cache alive.

use std::fmt;
use std::sync::{Arc, Weak};

use crate::cache::{Cache, Shared};

/// A handle that does not keep its [`Cache`] alive. Create one with [`Cache::downgrade`].
pub struct WeakCache<K, V>(Weak<Shared<K, V>>);

impl<K, V> Cache<K, V> {
    /// Returns a handle that does not keep the cache alive.
    ///
    /// This is useful for a background task that should end once all clones of the cache have been
    /// dropped.
    pub fn downgrade(&self) -> WeakCache<K, V> {
        WeakCache(Arc::downgrade(&self.0))
    }
}

impl<K, V> WeakCache<K, V> {
    /// Returns the cache, or `None` if all of its clones have been dropped.
    pub fn upgrade(&self) -> Option<Cache<K, V>> {
        self.0.upgrade().map(Cache)
    }
}

impl<K, V> Clone for WeakCache<K, V> {
    fn clone(&self) -> Self {
        Self(Weak::clone(&self.0))
    }
}

impl<K, V> fmt::Debug for WeakCache<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WeakCache").finish_non_exhaustive()
    }
}
