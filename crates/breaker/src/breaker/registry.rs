use alloc::borrow::ToOwned;
use alloc::sync::Arc;
use core::fmt;
use core::hash::Hash;
use core::time::Duration;

use equivalent::Equivalent;
use thiserror::Error;
use voussoir_core::internal::ReadClock;
use voussoir_core::internal::ShardedMap;
use voussoir_core::{ConfigError, Nanos, SystemClock};

use super::CircuitBreaker;
use super::builder::CircuitBreakerBuilder;
use super::settings::Settings;

/// Circuit breakers by key, such as one for each host or tenant.
///
/// The registry creates a breaker when you first ask for its key. It never holds more than
/// `max_keys` breakers: when it is full, idle breakers make room, and if there are none, it refuses
/// new keys. A breaker is idle if nobody has asked for it for 10 minutes, nobody holds it, and it
/// is neither open nor set by hand. A flood of new keys therefore cannot close an open breaker.
///
/// ```
/// use voussoir_breaker::{BreakerRegistry, CircuitBreaker};
///
/// let hosts = BreakerRegistry::<String>::new(CircuitBreaker::builder(), 10_000)?;
/// let reply = hosts.get("db-1.example")?.call(|| Ok::<_, ()>("pong"));
/// assert_eq!(reply, Ok("pong"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Memory
///
/// About 220 bytes per breaker, plus the key.
pub struct BreakerRegistry<K, C = SystemClock> {
    breakers: ShardedMap<K, Entry<C>>,
    builder: CircuitBreakerBuilder<C>,
    settings: Settings,
    max_keys: usize,
    idle_after: Duration,
}

struct Entry<C> {
    breaker: Arc<CircuitBreaker<C>>,
    last_used: Nanos,
}

/// A [`BreakerRegistry`] refused a new key because all its breakers are in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("breaker registry full: {max_keys} keys in use")]
pub struct RegistryFull {
    max_keys: usize,
}

impl RegistryFull {
    /// Returns `None`: it is not known when a breaker becomes idle.
    pub const fn retry_after(&self) -> Option<Duration> {
        None
    }
}

const IDLE_AFTER: Duration = Duration::from_secs(10 * 60);
/// The number of map slots examined for each new key. Idle breakers disappear faster than new ones
/// arrive.
const SWEEP: usize = 8;
/// The number of map slots examined for a new key when the registry is full, as in `KeyedLimiter`.
const FULL_SWEEP: usize = 128;

impl<K, C> BreakerRegistry<K, C>
where
    K: Eq + Hash,
    C: ReadClock + Clone,
{
    /// Creates a registry of at most `max_keys` breakers, each built by `builder`.
    ///
    /// # Errors
    ///
    /// Returns an error if an option of `builder` is out of range or `max_keys` is 0.
    pub fn new(builder: CircuitBreakerBuilder<C>, max_keys: usize) -> Result<Self, ConfigError> {
        if max_keys == 0 {
            return Err(ConfigError::new("max_keys", max_keys, "1 or more"));
        }
        let settings = builder.check()?;
        let breakers = ShardedMap::new();
        Ok(Self { breakers, builder, settings, max_keys, idle_after: IDLE_AFTER })
    }

    /// Sets the time without use after which a breaker is idle.
    #[must_use]
    pub fn idle_after(self, idle_after: Duration) -> Self {
        Self { idle_after, ..self }
    }

    /// Returns the breaker of `key`, and creates it if there is none.
    ///
    /// Takes constant time. A new key examines at most 136 slots for idle breakers.
    ///
    /// # Errors
    ///
    /// Returns [`RegistryFull`] if the key is new and no idle breaker was found.
    pub fn get<Q>(&self, key: &Q) -> Result<Arc<CircuitBreaker<C>>, RegistryFull>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let now = self.builder.now();
        let touch = |entry: &mut Entry<C>| {
            entry.last_used = now;
            Arc::clone(&entry.breaker)
        };
        if let Some(breaker) = self.breakers.update(key, touch) {
            return Ok(breaker);
        }
        self.remove_idle(SWEEP, now);
        self.insert(key, now).or_else(|_| {
            self.remove_idle(FULL_SWEEP, now);
            self.insert(key, now)
        })
    }

    /// Returns the breaker of `key`, if there is one, without marking it as used.
    pub fn peek<Q>(&self, key: &Q) -> Option<Arc<CircuitBreaker<C>>>
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        self.breakers.read(key, |entry| Arc::clone(&entry.breaker))
    }

    /// Removes the breaker of `key` and returns it.
    pub fn remove<Q>(&self, key: &Q) -> Option<Arc<CircuitBreaker<C>>>
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        self.breakers.remove(key).map(|entry| entry.breaker)
    }

    /// Calls `visit` for each breaker, in no particular order. `visit` must not use the registry.
    pub fn for_each(&self, mut visit: impl FnMut(&K, &CircuitBreaker<C>)) {
        self.breakers.for_each(|key, entry| visit(key, &entry.breaker));
    }

    /// Returns the number of breakers.
    pub fn len(&self) -> usize {
        self.breakers.len()
    }

    /// Returns whether there are no breakers.
    pub fn is_empty(&self) -> bool {
        self.breakers.is_empty()
    }

    fn insert<Q>(&self, key: &Q, now: Nanos) -> Result<Arc<CircuitBreaker<C>>, RegistryFull>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let make = || {
            let breaker = Arc::new(self.builder.clone().build_with(self.settings));
            Entry { breaker, last_used: now }
        };
        let clone = |entry: &mut Entry<C>| Arc::clone(&entry.breaker);
        let inserted = self.breakers.try_update_or_insert(key, self.max_keys, make, clone);
        inserted.map_err(|_| RegistryFull { max_keys: self.max_keys })
    }

    /// Removes the idle breakers among the next `budget` map slots.
    fn remove_idle(&self, budget: usize, now: Nanos) {
        self.breakers.sweep(budget, |_, entry| {
            // If the clock was set back, the idle time starts again.
            entry.last_used = entry.last_used.min(now);
            Arc::strong_count(&entry.breaker) > 1
                || !entry.breaker.is_settled_at(now)
                || now.saturating_duration_since(entry.last_used) < self.idle_after
        });
    }
}

/// Shows only the size: keys may be secret.
impl<K, C> fmt::Debug for BreakerRegistry<K, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BreakerRegistry")
            .field("len", &self.breakers.len())
            .field("max_keys", &self.max_keys)
            .finish_non_exhaustive()
    }
}
