//! The way of a key through a load: a lookup finds a value, a load to join, or a new load to run. The new load
//! stores its value at its end. `load_blocking` takes the same steps for threads.

use std::borrow::Borrow;
use std::hash::Hash;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use voussoir_core::Nanos;

use crate::cache::Cache;
use crate::error::{AnyError, LoadError, SharedResult, downcast};
use crate::event::CacheEvent;
use crate::load_table::{Access, LoadId, LoadTable};
use crate::shared_load::SharedLoad;

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    /// Returns the value of `key`, and loads it if it is missing. Concurrent tasks share one load, on any runtime.
    ///
    /// ```
    /// # mod voussoir { pub mod cache { pub use voussoir_cache::*; } }
    /// use voussoir::cache::Cache;
    ///
    /// # #[derive(Clone)] struct Database;
    /// # impl Database { async fn name_of(&self, _: u32) -> std::io::Result<String> { Ok("Ada".into()) } }
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let database = Database;
    /// let names = Cache::new(10_000);
    /// let load = |id| {
    ///     let database = database.clone(); // only if the name must be loaded
    ///     async move { database.name_of(id).await }
    /// };
    /// assert_eq!(names.get_or_load_async(&7, load).await?, "Ada");
    /// # Ok(()) }
    /// ```
    ///
    /// The closure may borrow, but its future must own its data, as for `tokio::spawn`. The future can run in the
    /// task of any caller, or in a tokio task of its own. So it needs its own span for log entries, and must not rely
    /// on task-local values. If the first caller uses tokio, its runtime must not pause while others wait.
    ///
    /// | Situation | Effect |
    /// |---|---|
    /// | a caller leaves, or is no longer polled | the other callers continue the same load |
    /// | all callers leave | the load is dropped |
    /// | the load hangs | when its first caller has left, new callers begin a new load |
    /// | the key is written or removed meanwhile | the waiting callers get the loaded value, but it is not stored |
    /// | a thread loads the key with [`get_or_load`](Self::get_or_load) | both loads run; threads and tasks never wait for each other |
    /// | two loads of a key succeed | the cache keeps the value of the one that began later |
    /// | two loads wait for each other | one of them usually gets [`LoadError::Recursive`]; otherwise, only a timeout ends them |
    ///
    /// # Errors
    ///
    /// All callers of a load get its error, and the cache does not store it. A caller whose loader has another error
    /// type tries again instead. If a loader panics, its own caller gets [`LoadError::Panicked`], and the others try
    /// once more.
    #[doc(alias = "try_get_with")]
    pub async fn get_or_load_async<Q, E, F>(
        &self,
        key: &Q,
        load: impl FnOnce(K) -> F,
    ) -> Result<V, LoadError<E>>
    where
        K: Borrow<Q> + Send + 'static,
        V: Send + Sync + 'static,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
        E: Send + Sync + 'static,
        F: Future<Output = Result<V, E>> + Send + 'static,
    {
        let start = move |shared: &SharedLoad<V>, running: RunningLoad<K, V>| {
            shared.start(|| {
                let future = load(key.to_owned());
                async move { running.finish(future.await) }
            });
        };
        let mut has_seen_panic = false;
        let result = loop {
            match self.look_up::<Q, SharedLoad<V>>(key) {
                Lookup::Hit(value) => return Ok(value),
                Lookup::Join(shared) => {
                    let result = shared.result().await;
                    // If all loaders panic, callers must not run them one after the other.
                    if matches!(result, Err(LoadError::Panicked))
                        && mem::replace(&mut has_seen_panic, true)
                    {
                        break result;
                    }
                    if let Some(result) = downcast(result) {
                        return result;
                    }
                }
                Lookup::Load(shared, running) => {
                    let _first = FirstCaller { cache: self, id: running.id };
                    start(&shared, running);
                    break shared.result().await;
                }
                Lookup::Refresh { value, rest, running } => {
                    let shared = Arc::new(SharedLoad::new());
                    start(&shared, running);
                    if shared.run_in_background(&self.0.options.clock, rest) {
                        return Ok(value);
                    }
                    break self.or_valid_value(key, shared.result().await);
                }
            }
        };
        downcast(result).unwrap_or(Err(LoadError::Panicked))
    }

    /// Decides under one lock how a caller gets the value of `key`.
    pub(crate) fn look_up<Q, L: Joinable<V>>(&self, key: &Q) -> Lookup<K, V, L>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        let hash = self.hash(key);
        let mut shard = self.lock(hash);
        let slot = shard.read(hash, key);
        let lookup = if let Some(slot) = slot {
            let value = shard.value(slot).clone();
            match shard.lifetimes.draw_refresh(slot) {
                Some(rest) if shard.loads.of_key(hash, key).next().is_none() => {
                    let running = self.add_load(&mut shard.loads, hash, key, Access::Closed);
                    Lookup::Refresh { value, rest, running }
                }
                _ => Lookup::Hit(value),
            }
        } else if let Some(load) = shard.loads.of_key(hash, key).find_map(L::join) {
            Lookup::Join(load)
        } else {
            let (load, access) = L::open();
            Lookup::Load(load, self.add_load(&mut shard.loads, hash, key, access))
        };
        drop(shard);
        self.notify_read(slot.is_some());
        lookup
    }

    /// Replaces the error of a refresh with the value in the cache, if that is still valid.
    pub(crate) fn or_valid_value<Q>(&self, key: &Q, result: SharedResult<V>) -> SharedResult<V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let hash = self.hash(key);
        result.or_else(|error| self.lock(hash).peek(hash, key).cloned().ok_or(error))
    }

    pub(crate) fn add_load<Q>(
        &self,
        loads: &mut LoadTable<K, V>,
        hash: u64,
        key: &Q,
        access: Access<V>,
    ) -> RunningLoad<K, V>
    where
        Q: ToOwned<Owned = K> + ?Sized,
    {
        let options = &self.0.options;
        RunningLoad {
            cache: self.clone(),
            key: key.to_owned(),
            start: (!options.observer.is_empty()).then(|| options.clock.now()),
            result: Err(None),
            // Last, so that a panic above leaves no entry in the table.
            id: loads.add(hash, key.to_owned(), access),
        }
    }
}

pub(crate) enum Lookup<K: Eq, V, L> {
    Hit(V),
    /// Another caller loads the value.
    Join(Arc<L>),
    /// This caller loads the value, and others may join it.
    Load(Arc<L>, RunningLoad<K, V>),
    /// This caller reloads a value that lives for the time `rest`.
    Refresh {
        value: V,
        rest: Duration,
        running: RunningLoad<K, V>,
    },
}

/// A load that callers of one kind can wait for: either tasks or threads.
pub(crate) trait Joinable<V> {
    fn open() -> (Arc<Self>, Access<V>);
    fn join(access: &Access<V>) -> Option<Arc<Self>>;
}

impl<V> Joinable<V> for SharedLoad<V> {
    fn open() -> (Arc<Self>, Access<V>) {
        let load = Arc::new(Self::new());
        (Arc::clone(&load), Access::Tasks(load))
    }

    fn join(access: &Access<V>) -> Option<Arc<Self>> {
        if let Access::Tasks(load) = access { Some(Arc::clone(load)) } else { None }
    }
}

/// An entry in the table of loads. Dropping it removes the entry and tells the observer how the load has ended.
pub(crate) struct RunningLoad<K: Eq, V> {
    cache: Cache<K, V>,
    id: LoadId,
    key: K,
    /// `None` if the cache has no observer.
    start: Option<Nanos>,
    /// `Err(None)` until the loader has returned.
    result: Result<(), Option<Arc<AnyError>>>,
}

impl<K: Eq, V: Clone> RunningLoad<K, V> {
    /// Ends the load with an error that several keys share.
    pub(crate) fn fail(mut self, error: Arc<AnyError>) {
        self.result = Err(Some(error));
    }

    /// Stores the loaded value, unless the key was written or removed meanwhile.
    pub(crate) fn finish<E: Send + Sync + 'static>(
        mut self,
        result: Result<V, E>,
    ) -> SharedResult<V> {
        let value = result.map_err(|error| {
            let error: Arc<AnyError> = Arc::new(error);
            self.result = Err(Some(Arc::clone(&error)));
            LoadError::Load(error)
        })?;
        // A value that is not stored stays here, so that it is dropped outside the lock.
        let mut new = Some(self.cache.new_value(&self.key, value.clone()));
        self.cache.write(self.id.hash, |shard, removals| {
            if let Some(key) = shard.loads.finish(self.id)
                && let Some(new) = new.take()
            {
                shard.store(self.id.hash, key, new, removals);
            }
        });
        self.result = Ok(());
        Ok(value)
    }
}

impl<K: Eq, V> Drop for RunningLoad<K, V> {
    fn drop(&mut self) {
        if self.result.is_err() {
            self.cache.lock(self.id.hash).fail_load(self.id);
        }
        let Some(start) = self.start else { return };
        let (key, took) =
            (&self.key, self.cache.0.options.clock.now().saturating_duration_since(start));
        self.cache.notify(&match &self.result {
            Ok(()) => CacheEvent::Loaded { key, took },
            Err(error) => CacheEvent::LoadFailed { key, took, error: error.as_deref() },
        });
    }
}

/// Closes a load when its first caller leaves. Otherwise, new callers would keep a load that hangs alive forever.
struct FirstCaller<'a, K, V> {
    cache: &'a Cache<K, V>,
    id: LoadId,
}

impl<K, V> Drop for FirstCaller<'_, K, V> {
    fn drop(&mut self) {
        self.cache.lock(self.id.hash).loads.close(self.id);
    }
}
