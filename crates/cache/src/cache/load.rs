//! Calls that load a missing value, once for all callers.
//!
//! There is one path for threads and tasks. [`Shared::enter`] returns a value, or the right to load it;
//! [`Shared::conclude`] stores the result and passes it on. Threads block on the same future that tasks
//! await.

use alloc::borrow::ToOwned;
use alloc::sync::Arc;
use core::convert::Infallible;
use core::future::{Future, ready};
use core::hash::{BuildHasher, Hash};
use core::slice;
use core::time::Duration;

use equivalent::Equivalent;
use voussoir_core::internal::ReadClock;
use voussoir_core::{Nanos, Random};

use super::lead::{Lead, run};
use super::wait::{Wait, Waited};
use super::{Cache, Place, Shared};
use crate::engine::{Engine, Removed};
use crate::load::{Blocked, Failure, KeyChange, Load, LoadError, Outcome, Waiter, block_on_for};
use crate::refresh::Freshness;
use crate::{CacheEvent, RemovalCause};

impl<K: Hash + Eq, V: Clone, S: BuildHasher, C: ReadClock> Cache<K, V, S, C> {
    /// Returns the value of `key`, or stores and returns the result of `make`.
    ///
    /// `make` runs once, no matter how many threads request the key at the same time. It may call the
    /// cache. If it requests its own key, the inner call runs its own `make`; to get an error instead,
    /// use [`get_or_load`](Self::get_or_load).
    ///
    /// # Panics
    ///
    /// Panics if `make` panics. Another caller that waits for the value then runs its `make`.
    ///
    /// Complexity: O(1) on a hit.
    #[doc(alias = "get_with")]
    pub fn get_or_insert_with<Q>(&self, key: &Q, make: impl FnOnce() -> V) -> V
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
    {
        let mut make = Some(make);
        let result = self.get_or_load(key, || match make.take() {
            Some(make) => Ok::<_, Infallible>(make()),
            None => unreachable!("a loader is called at most once"),
        });
        match (result, make) {
            (Ok(value), _) => value,
            (Err(_), Some(make)) => make(),
            (Err(_), None) => unreachable!("a loader that ran has returned a value or panicked"),
        }
    }

    /// Returns the value of `key`, or loads and stores it.
    ///
    /// `loader` runs once, no matter how many callers request the key at the same time. All of them
    /// receive its value or share its error. It runs outside all locks and may call the cache.
    ///
    /// An insertion of the key during the load wins over the loaded value. After an invalidation, the
    /// loaded value is returned to the callers that were waiting, but not stored.
    ///
    /// This call blocks the thread while another thread loads the value. It never waits for a task,
    /// because that task may need this thread: it then runs `loader` itself. In tasks, use
    /// [`get_or_load_async`](Self::get_or_load_async).
    ///
    /// If the cache [refreshes](crate::CacheBuilder::refresh_ahead) values, one caller reloads an aging
    /// value and the others receive the old one.
    ///
    /// ```
    /// use voussoir_cache::{Cache, LoadError};
    ///
    /// let cache = Cache::<String, u32>::builder(100).build()?;
    /// assert_eq!(cache.get_or_load("7", || "7".parse::<u32>()), Ok(7));
    /// assert!(matches!(cache.get_or_load("x", || "x".parse::<u32>()), Err(LoadError::Load(_))));
    /// assert!(!cache.contains_key("x")); // errors are not stored, unless there is a `negative_ttl`
    /// # Ok::<(), voussoir_cache::ConfigError>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`LoadError::Load`] with the error of the loader, or [`LoadError::Recursive`] if the
    /// loader requests its own key.
    ///
    /// # Panics
    ///
    /// Panics if `loader` panics. Another caller that waits for the value then runs its loader.
    ///
    /// Complexity: O(1) on a hit.
    #[doc(alias = "try_get_with")]
    #[inline]
    pub fn get_or_load<Q, E>(
        &self,
        key: &Q,
        loader: impl FnOnce() -> Result<V, E>,
    ) -> Result<V, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
        E: Send + Sync + 'static,
    {
        match self.hit(key) {
            Some(value) => Ok(value),
            None => self.load_blocking(key, None, loader),
        }
    }

    /// Like [`get_or_load`](Self::get_or_load), but waits at most `at_most` for another caller's load.
    /// The time does not limit `loader` itself.
    ///
    /// # Errors
    ///
    /// Returns [`LoadError::TimedOut`] if the other load takes longer, and otherwise the errors of
    /// [`get_or_load`](Self::get_or_load).
    ///
    /// # Panics
    ///
    /// Panics if `loader` panics.
    pub fn get_or_load_within<Q, E>(
        &self,
        key: &Q,
        at_most: Duration,
        loader: impl FnOnce() -> Result<V, E>,
    ) -> Result<V, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
        E: Send + Sync + 'static,
    {
        match self.hit(key) {
            Some(value) => Ok(value),
            None => self.load_blocking(key, Some(at_most), loader),
        }
    }

    /// Like [`get_or_load`](Self::get_or_load), for tasks. Works on any runtime.
    ///
    /// The load is part of the returned future. If you drop the future, for example because of a
    /// timeout, a waiting caller starts its own load.
    ///
    /// A future that is held but not polled delays callers of the same key by about 50 ms, and
    /// then one of them runs its own loader. This happens, for example, if the body of a loop over
    /// `buffer_unordered` requests a key that is still in the buffer.
    ///
    /// If the loaders of two tasks request each other's keys, both wait forever. The cache detects such
    /// circles only within one task and between threads.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`get_or_load`](Self::get_or_load).
    pub async fn get_or_load_async<Q, E, F>(
        &self,
        key: &Q,
        loader: impl FnOnce() -> F,
    ) -> Result<V, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
        E: Send + Sync + 'static,
        F: Future<Output = Result<V, E>>,
    {
        match self.hit(key) {
            Some(value) => Ok(value),
            None => self.shared.load(key, Waiter::Task, loader).await,
        }
    }

    /// Returns the value of a plain hit. Records nothing if the cache refreshes values.
    #[inline]
    fn hit<Q>(&self, key: &Q) -> Option<V>
    where
        Q: Hash + Equivalent<K> + ?Sized,
    {
        if self.shared.settings.refreshes { None } else { self.get(key) }
    }

    /// Loads a value on this thread.
    #[inline(never)]
    fn load_blocking<Q, E>(
        &self,
        key: &Q,
        at_most: Option<Duration>,
        loader: impl FnOnce() -> Result<V, E>,
    ) -> Result<V, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
        E: Send + Sync + 'static,
    {
        let load = self.shared.load(key, Waiter::Thread, || ready(loader()));
        block_on_for(load, at_most).unwrap_or(Err(LoadError::TimedOut))
    }
}

/// The next step of a caller.
enum Entered<K, V, E> {
    Done(Result<V, LoadError<E>>),
    /// It loads the value, and serves the old one if that fails.
    Lead(Lead<K, V>, Option<V>),
}

/// The result of a look-up under the lock of the shard.
pub(super) enum Found<K, V> {
    Value(V),
    /// An earlier load failed with this error.
    Failed(Failure),
    Wait(Wait<K, V>),
    Lead(Lead<K, V>, Option<V>),
    /// Nothing: the caller must try again with a new load.
    Missing,
}

/// How a caller looks for a value.
#[derive(Clone, Copy)]
pub(super) struct Look {
    pub(super) waiter: Waiter,
    /// Whether to record a hit or a miss.
    pub(super) records: bool,
    /// Whether to reload an aging value that may be served.
    pub(super) refreshes: bool,
    /// Seeds the random number that decides about an early refresh.
    pub(super) draw: u64,
}

impl<K: Hash + Eq, V: Clone, S: BuildHasher, C: ReadClock> Shared<K, V, S, C> {
    /// Returns the value of `key`, or loads it. To be called after [`Cache::hit`].
    async fn load<Q, E, F>(
        &self,
        key: &Q,
        waiter: Waiter,
        loader: impl FnOnce() -> F,
    ) -> Result<V, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K> + ?Sized,
        E: Send + Sync + 'static,
        F: Future<Output = Result<V, E>>,
    {
        let place = self.place(key);
        let (lead, old) = match self.enter(&place, key, waiter).await {
            Entered::Done(result) => return result,
            Entered::Lead(lead, old) => (lead, old),
        };
        let started = self.start_of_load();
        let result = if waiter == Waiter::Thread {
            loader().await
        } else {
            run(slice::from_ref(&lead), async { loader().await }).await
        };
        self.conclude(lead, key.to_owned(), old, result, started)
    }

    /// Waits until there is a value, an error, or the right to load.
    async fn enter<Q, E>(
        &self,
        place: &Place<'_, K, V>,
        key: &Q,
        waiter: Waiter,
    ) -> Entered<K, V, E>
    where
        Q: Equivalent<K> + ToOwned<Owned = K> + ?Sized,
        E: Send + Sync + 'static,
    {
        let records = self.settings.refreshes;
        let mut wait: Option<Wait<K, V>> = None;
        let mut look = Look { waiter, records, refreshes: true, draw: self.settings.draw() };
        loop {
            if let Some(wait) = wait.take() {
                match wait.await {
                    Waited::Value(value) => return Entered::Done(Ok(value)),
                    Waited::Lead(lead) => return Entered::Lead(lead, None),
                    Waited::Recursive => return Entered::Done(Err(LoadError::Recursive)),
                    Waited::Failed(failure) => {
                        // An error of another type comes from another loader: this caller tries its own.
                        if let Some(error) = failure.downcast::<E>() {
                            let old = self.stale_value(place, key);
                            return Entered::Done(old.ok_or(LoadError::Load(error)));
                        }
                    }
                    Waited::LookAgain => {}
                }
            }
            match self.find_or_lead::<Q, E>(place, key, look) {
                Found::Value(value) => return Entered::Done(Ok(value)),
                Found::Lead(lead, old) => return Entered::Lead(lead, old),
                Found::Wait(new) => wait = Some(new),
                Found::Failed(failure) => {
                    if let Some(error) = failure.downcast() {
                        return Entered::Done(Err(LoadError::Load(error)));
                    }
                }
                Found::Missing => {}
            }
            look.records = false;
        }
    }

    /// Looks up a key, joins its load, or begins a new one.
    pub(super) fn find_or_lead<Q, E>(
        &self,
        place: &Place<'_, K, V>,
        key: &Q,
        mut look: Look,
    ) -> Found<K, V>
    where
        Q: Equivalent<K> + ToOwned<Owned = K> + ?Sized,
        E: Send + Sync + 'static,
    {
        let found = self.find(place, key, look, None, false);
        let is_foreign = |failure: &Failure| failure.clone().downcast::<E>().is_none();
        match found {
            Found::Missing => {}
            Found::Failed(failure) if is_foreign(&failure) => {}
            found => return found,
        }
        // Made outside the lock, because cloning a key may run any code.
        let load = Load::new(key.to_owned(), place.hash, Blocked::this_thread());
        debug_assert!(key.equivalent(&load.key), "`to_owned` returned another key");
        look.records = false;
        let load = Arc::new(load);
        match self.find(place, key, look, Some(Arc::clone(&load)), false) {
            Found::Failed(failure) if is_foreign(&failure) => {
                self.find(place, key, look, Some(load), true)
            }
            found => found,
        }
    }

    /// Looks up a key and its load. If there is neither, adds the `new` load. `retries` ignores a
    /// remembered error.
    fn find<Q>(
        &self,
        place: &Place<'_, K, V>,
        key: &Q,
        look: Look,
        new: Option<Arc<Load<K, V>>>,
        retries: bool,
    ) -> Found<K, V>
    where
        Q: Equivalent<K> + ?Sized,
    {
        let now = self.now();
        // Dropped after the lock is released.
        let mut _expired = None;
        let mut shard = place.shard.lock();
        let old = match self.judge(&mut shard.engine, place.fold, key, now, look) {
            Some((value, Freshness::Fresh)) => return Found::Value(value),
            Some((value, _)) => Some(value),
            None => None,
        };
        if let Some(load) = shard.loads.find(place.hash, key) {
            if let Some(old) = old {
                return Found::Value(old);
            }
            match load.outcome.get() {
                None => return Found::Wait(Wait::new(&self.shards, load, look.waiter)),
                Some(Outcome::Failed(failure, until))
                    if !retries && self.is_remembered(now, *until) =>
                {
                    return Found::Failed(failure.clone());
                }
                Some(_) => {
                    let load = Arc::clone(load);
                    shard.loads.take(&load);
                    _expired = Some(load);
                }
            }
        }
        let Some(new) = new else { return Found::Missing };
        shard.loads.insert(Arc::clone(&new));
        drop(shard);
        Found::Lead(Lead::new(&self.shards, new, 1), old)
    }

    /// Returns a value that may be served, and how fresh it is.
    fn judge<Q>(
        &self,
        engine: &mut Engine<K, V>,
        fold: u32,
        key: &Q,
        now: Nanos,
        look: Look,
    ) -> Option<(V, Freshness)>
    where
        Q: Equivalent<K> + ?Sized,
    {
        let fresh = |value: &V| (value.clone(), Freshness::Fresh);
        if !self.settings.refreshes {
            return if look.records {
                engine.get(fold, key, now).map(fresh)
            } else {
                engine.peek(fold, key, now).map(fresh)
            };
        }
        let found = engine.peek_aging(fold, key, now).and_then(|entry| {
            let mut random = Random::seeded(look.draw);
            let rules = self.settings.refresh;
            let freshness = match rules.judge(entry.now, entry.end, entry.cost, &mut random) {
                Freshness::Expired => return None,
                _ if entry.now < entry.quiet => Freshness::Fresh,
                Freshness::Refresh if !look.refreshes => Freshness::Fresh,
                freshness => freshness,
            };
            Some((entry.slot, entry.value.clone(), freshness))
        });
        if look.records {
            match &found {
                Some((slot, ..)) => engine.used(*slot, now),
                None => engine.misses += 1,
            }
        }
        found.map(|(_, value, freshness)| (value, freshness))
    }

    /// Returns whether an error is remembered until `until`. Ignores times that a wrong clock has set.
    fn is_remembered(&self, now: Nanos, until: Nanos) -> bool {
        now < until && until.saturating_duration_since(now) <= self.settings.negative_ttl
    }

    /// Returns a value that may be served although its reload failed.
    fn stale_value<Q>(&self, place: &Place<'_, K, V>, key: &Q) -> Option<V>
    where
        Q: Equivalent<K> + ?Sized,
    {
        if !self.settings.refreshes {
            return None;
        }
        let now = self.now();
        let shard = place.shard.lock();
        shard.engine.peek_aging(place.fold, key, now).map(|entry| entry.value.clone())
    }

    /// Returns the time before a load, if its duration is needed.
    pub(super) fn start_of_load(&self) -> Option<Nanos> {
        self.settings.measures_loads().then(|| self.clock.now())
    }

    /// Returns the duration of a load.
    pub(super) fn duration_of_load(&self, started: Option<Nanos>) -> Duration {
        started
            .map_or(Duration::ZERO, |started| self.clock.now().saturating_duration_since(started))
    }

    /// Stores the result of a load, and passes it to all that wait.
    fn conclude<E>(
        &self,
        lead: Lead<K, V>,
        key: K,
        old: Option<V>,
        result: Result<V, E>,
        started: Option<Nanos>,
    ) -> Result<V, LoadError<E>>
    where
        E: Send + Sync + 'static,
    {
        let took = self.duration_of_load(started);
        match result {
            Ok(value) => Ok(self.store(lead, key, value, took)),
            Err(error) => {
                self.settings.notify(&CacheEvent::LoadFailed { key: &key, took });
                let error = Arc::new(error);
                let stale = self.fail(lead, &Failure::new(Arc::clone(&error)));
                stale.or(old).ok_or(LoadError::Load(error))
            }
        }
    }

    /// Stores a loaded value if it is still wanted, and passes it to all that wait. Returns the value
    /// that callers receive.
    pub(super) fn store(&self, lead: Lead<K, V>, key: K, value: V, took: Duration) -> V {
        self.settings.notify(&CacheEvent::Loaded { key: &key, took });
        let own = self.settings.options_of(&key, &value);
        let meta = self.settings.meta(&key, &value, own.as_ref(), took);
        let tags = own.as_ref().map_or(&[][..], |options| &options.tags);
        let (now, place) = (self.now(), self.place_of(lead.load.hash));
        let copy = value.clone();
        let (mut removed, mut rejected, mut newer) = (Removed::new(), None, None);
        let mut shard = place.shard.lock();
        let (change, before) = lead.load.waiters.verdict(tags);
        // Another leader may have been faster. Later changes of the key are then unknown here.
        let is_first = shard.loads.take(&lead.load) && lead.load.outcome.get().is_none();
        match change {
            KeyChange::None if is_first => {
                let result = shard.engine.insert(place.fold, key, copy, &meta, now, &mut removed);
                rejected = result.err();
            }
            KeyChange::None | KeyChange::Replaced => {
                newer = shard.engine.peek(place.fold, &lead.load.key, now).cloned();
            }
            KeyChange::Invalidated => {}
        }
        drop(shard);
        let value = newer.unwrap_or(value);
        lead.finish(|| Outcome::Value(value.clone(), before));
        self.settings.settle(removed, RemovalCause::Rejected);
        if let Some((key, value)) = rejected {
            self.reject(key, value);
        }
        value
    }

    /// Ends a load that failed. Returns the old value if it may be served.
    fn fail(&self, lead: Lead<K, V>, failure: &Failure) -> Option<V> {
        let old = self.keep_old(&lead);
        let (now, place) = (self.now(), self.place_of(lead.load.hash));
        let ttl = self.settings.negative_ttl;
        let failed = Arc::clone(&lead.load);
        let mut shard = place.shard.lock();
        if !lead.is_current() {
            // A waiter has taken over, and may succeed.
            drop(shard);
        } else if old.is_none() && !ttl.is_zero() && shard.loads.contains(&failed) {
            let outcome = Outcome::Failed(failure.clone(), now.saturating_add(ttl));
            let unused = failed.outcome.set(outcome);
            let max = (MAX_FAILURES / self.shards.len()).clamp(16, 1024);
            let forgotten = shard.loads.remember(&failed, now, max);
            drop(shard);
            drop((unused, forgotten));
            lead.finish_with_outcome();
        } else if self.settings.share_errors || old.is_some() {
            shard.loads.take(&failed);
            drop(shard);
            lead.finish(|| Outcome::Failed(failure.clone(), Nanos::ZERO));
        } else {
            // Dropping the lead lets a waiter try its own loader.
            drop(shard);
        }
        old
    }

    /// Returns an old value that may be served because its reload failed. Nobody reloads it for a while.
    pub(super) fn keep_old(&self, lead: &Lead<K, V>) -> Option<V> {
        if !self.settings.refreshes {
            return None;
        }
        let (now, place) = (self.now(), self.place_of(lead.load.hash));
        let mut shard = place.shard.lock();
        let entry = shard.engine.peek_aging(place.fold, &lead.load.key, now)?;
        let (slot, value) = (entry.slot, entry.value.clone());
        shard.engine.set_quiet(slot, now.saturating_add(self.settings.retry_pause()));
        Some(value)
    }

    /// Removes an old value that no longer exists where it was loaded from.
    pub(super) fn remove_old(&self, lead: &Lead<K, V>) {
        if !self.settings.refreshes {
            return;
        }
        let (now, place) = (self.now(), self.place_of(lead.load.hash));
        let mut removed = Removed::new();
        let mut shard = place.shard.lock();
        // Otherwise the value may be newer than the load.
        if lead.is_current() && shard.loads.contains(&lead.load) {
            shard.engine.remove(place.fold, &lead.load.key, now, |_, _| true, &mut removed);
        }
        drop(shard);
        self.settings.settle(removed, RemovalCause::Rejected);
    }
}

/// How many errors a cache remembers.
const MAX_FAILURES: usize = 1 << 14;
