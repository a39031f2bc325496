//! Bulkheads by key. The registry has only weak references, so it needs neither a capacity nor a timer.

use std::collections::HashMap;
use std::hash::{BuildHasher, Hash};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::builder::BulkheadBuilder;
use super::{Bulkhead, Shared};

/// A small table is not worth a sweep.
const MIN_SWEEP_AT: usize = 64;

/// A separate [`Bulkhead`] for each key, such as a user or a row. Clones share their bulkheads.
///
/// ```
/// # mod voussoir { pub mod breaker { pub use voussoir_breaker::*; } }
/// use voussoir::breaker::{Bulkhead, BulkheadRegistry};
///
/// let uploads = BulkheadRegistry::new(Bulkhead::builder(1));
/// let running = uploads.get("ann").try_acquire()?;
/// assert!(uploads.get("ann").try_acquire().is_err());
/// assert!(uploads.get("bob").try_acquire().is_ok());
/// # Ok::<(), voussoir::breaker::BulkheadError>(())
/// ```
///
/// A bulkhead exists as long as it has a permit, a waiting call, or a handle. So a flood of keys cannot reset the
/// count of another key, and memory depends only on how many keys are in use at the same time. A limit that you
/// change with [`Bulkhead::set_limit`] ends with its bulkhead.
///
/// Keys are stored as 64-bit hashes with a secret seed. Use one type of key: `7_u32` and `7_u64` are different keys.
#[derive(Clone, Debug)]
pub struct BulkheadRegistry(Arc<Mutex<Table>>);

#[derive(Debug)]
struct Table {
    options: BulkheadBuilder,
    bulkheads: HashMap<u64, Weak<Shared>>,
    /// Twice the entries that the last sweep left, so that sweeps take a constant time per new key.
    sweep_at: usize,
}

impl BulkheadRegistry {
    /// Creates a registry whose bulkheads have these options.
    pub fn new(options: BulkheadBuilder) -> Self {
        let table = Table { options, bulkheads: HashMap::new(), sweep_at: MIN_SWEEP_AT };
        Self(Arc::new(Mutex::new(table)))
    }

    /// Returns the bulkhead of this key, and creates it if necessary.
    pub fn get(&self, key: &(impl Hash + ?Sized)) -> Bulkhead {
        let mut table = self.0.lock();
        let hash = table.bulkheads.hasher().hash_one(key);
        let in_use = table.bulkheads.get(&hash).and_then(Weak::upgrade);
        in_use.map_or_else(|| table.add(hash), Bulkhead)
    }
}

impl Table {
    fn add(&mut self, hash: u64) -> Bulkhead {
        if self.bulkheads.len() >= self.sweep_at {
            self.bulkheads.retain(|_, bulkhead| bulkhead.strong_count() > 0);
            self.sweep_at = MIN_SWEEP_AT.max(2 * self.bulkheads.len());
            self.bulkheads.shrink_to(self.sweep_at);
        }
        let bulkhead = self.options.clone().build();
        self.bulkheads.insert(hash, Arc::downgrade(&bulkhead.0));
        bulkhead
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unused_keys_are_forgotten() {
        let registry = BulkheadRegistry::new(Bulkhead::builder(1));
        let permits: Vec<_> = (0..1000).map(|key| registry.get(&key).try_acquire()).collect();
        drop(permits);
        (1000..3000).for_each(|key| drop(registry.get(&key)));
        assert!(registry.0.lock().bulkheads.len() <= MIN_SWEEP_AT);
    }
}
