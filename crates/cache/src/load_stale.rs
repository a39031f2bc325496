//! Stale-if-error: a load whose callers can fall back on an expired value.

use std::borrow::Borrow;
use std::hash::Hash;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};

use crate::cache::Cache;
use crate::error::{Failure, LoadError, LoaderError, SharedResult, downcast};
use crate::load::{OpenLoad, is_second_panic, start_load};
use crate::lookup::Lookup;
use crate::runtime::Runtime;
use crate::shared_load::SharedLoad;

/// A load in the background that takes longer may hang, so the next reader starts another one.
const SUSPECT_HANG_AFTER: Duration = Duration::from_secs(10);

/// A value that [`Cache::get_or_stale_async`] returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MaybeStale<V> {
    /// The value.
    pub value: V,
    /// Whether the value has expired, and is returned because the load has failed or is slow.
    pub is_stale: bool,
}

impl<V> MaybeStale<V> {
    pub(crate) fn fresh(value: V) -> Self {
        Self { value, is_stale: false }
    }
}

impl<K, V> Cache<K, V>
where
    K: Hash + Eq + Send + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Like [`get_or_load_async`](Self::get_or_load_async), but returns a stale value once the load has failed or has
    /// run for `soft_timeout` (stale-if-error). The cache must [keep stale values](crate::CacheBuilder::keep_stale).
    ///
    /// ```
    /// # mod voussoir { pub mod cache { pub use voussoir_cache::*; } }
    /// use std::time::Duration;
    /// use voussoir::cache::{Cache, ManualClock};
    ///
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let minute = Duration::from_secs(60);
    /// let clock = ManualClock::new();
    /// let names = Cache::<u32, &str>::builder(100).ttl(minute).keep_stale(60 * minute).clock(&clock).build()?;
    /// names.insert(7, "Ada");
    /// clock.advance(2 * minute);
    ///
    /// let soft_timeout = Duration::from_millis(200);
    /// let name = names.get_or_stale_async(&7, soft_timeout, async |_| Err("database down")).await?;
    /// assert_eq!((name.value, name.is_stale), ("Ada", true));
    /// # Ok(()) }
    /// ```
    ///
    /// Each error counts as an outage. "There is no such row" is not one: load it as `Ok(None)`, so that it replaces
    /// the stale value. A `soft_timeout` of 0 gives stale-while-revalidate.
    ///
    /// | Situation | Effect |
    /// |---|---|
    /// | the load has run for `soft_timeout` | its callers get the stale value, and later ones get it without waiting; the load continues in a tokio task |
    /// | the load has run for 10 s | the next caller starts another one; the oldest load of a key continues while the stale value is kept, a second one until it is half as old as that, and others are dropped |
    /// | the load fails | the key backs off for [`error_backoff`](crate::CacheBuilder::error_backoff): this method starts no load, and returns the stale value or else the same error |
    /// | the key has no stale value | callers wait for the load, however long it takes |
    /// | the key is removed, even during the wait | the removed value is not returned, and the key's backoff ends |
    /// | no tokio runtime, or no feature `tokio` | the load cannot continue alone, so the one caller that starts it waits for it |
    ///
    /// # Errors
    ///
    /// Returns the error of the load if the key has no stale value.
    #[doc(alias = "stale_if_error", alias = "fail_safe")]
    pub async fn get_or_stale_async<Q, E, Kind, F>(
        &self,
        key: &Q,
        soft_timeout: Duration,
        load: impl FnOnce(K) -> F,
    ) -> Result<MaybeStale<V>, LoadError<E>>
    where
        K: Borrow<Q> + From<Q::Owned>,
        Q: Hash + Eq + ToOwned + ?Sized,
        E: LoaderError<Kind>,
        F: Future<Output = Result<V, E>> + Send + 'static,
    {
        let load = move || load(key.to_owned().into());
        let mut has_seen_panic = false;

        let result = loop {
            let lookup = match self.look_up_unless_backing_off(key) {
                Ok(lookup) => lookup,
                Err(failure) => {
                    if let Some(stale) = self.read_maybe_stale(key) {
                        return Ok(stale);
                    }
                    match downcast(Err(failure)) {
                        Some(error) => return error,
                        None => self.look_up(key),
                    }
                }
            };

            match lookup {
                Lookup::Hit(value) => break Ok(value),
                Lookup::Join(other) => {
                    let result = match self.wait(key, &other.load, soft_timeout).await {
                        Waited::Stale(stale) => return Ok(stale),
                        Waited::Ended(result) => result,
                    };
                    if is_second_panic(&result, &mut has_seen_panic) {
                        break result;
                    }
                    if let Some(result) = other.accept(result) {
                        return result.map(MaybeStale::fresh);
                    }
                }
                Lookup::Load(shared, mut running) => {
                    let open = OpenLoad::new(self, &shared, &running);
                    running.backs_off_after_failure = true;
                    start_load(&shared, running, load);

                    // Unless a task takes the load over, it stays open as long as this caller waits.
                    let open = self.continue_in_background(key, open);
                    let soft_timeout = if open.is_none() { soft_timeout } else { Duration::MAX };
                    match self.wait(key, &shared, soft_timeout).await {
                        Waited::Stale(stale) => return Ok(stale),
                        Waited::Ended(result) => break result,
                    }
                }
                Lookup::Refresh { value, remaining, running } => {
                    let result = self.refresh(key, value, remaining, running, load).await;
                    if let Some(stale) =
                        result.as_ref().err().and_then(|_| self.read_maybe_stale(key))
                    {
                        return Ok(stale);
                    }
                    break result;
                }
            }
        };

        downcast(result.map(MaybeStale::fresh)).unwrap_or(Err(LoadError::Panicked))
    }

    /// Like [`Self::look_up`], but returns the last failure of a key that is in its error backoff.
    fn look_up_unless_backing_off<Q>(&self, key: &Q) -> Result<Lookup<K, V, SharedLoad<V>>, Failure>
    where
        K: Borrow<Q> + From<Q::Owned>,
        Q: Hash + Eq + ToOwned + ?Sized,
    {
        let hash = self.hash(key);
        let mut shard = self.lock(hash);
        let lookup = match shard.loads.backoff_of(hash, key) {
            Some(backoff)
                if backoff.time.contains(&self.0.options.clock.now())
                    && shard.peek(hash, key).is_none() =>
            {
                let failure = backoff.failure.clone();
                shard.stats.misses += 1;
                Err(failure)
            }
            _ => Ok(self.look_up_in(&mut shard, hash, key)),
        };
        drop(shard);

        self.notify_read(lookup.as_ref().is_ok_and(Lookup::is_hit));
        lookup
    }

    /// Waits for a load, until it has failed or run for `soft_timeout` if the key has a stale value.
    ///
    /// The stale value is read only after the wait, because it may have been removed meanwhile.
    async fn wait<Q>(&self, key: &Q, load: &SharedLoad<V>, soft_timeout: Duration) -> Waited<V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let clock = &self.0.options.clock;
        let soft_timeout = soft_timeout.saturating_sub(load.age(clock));
        let mut result = pin!(load.result());

        let mut early_result = None;
        if !soft_timeout.is_zero()
            && let Either::Left((result, _)) =
                select(&mut result, pin!(clock.timer(soft_timeout))).await
        {
            early_result = Some(result);
        }

        let result = match early_result {
            Some(result) => result,
            None => match self.read_maybe_stale(key) {
                Some(stale) => return Waited::Stale(stale),
                None => result.await,
            },
        };

        let stale = result.as_ref().err().and_then(|_| self.read_maybe_stale(key));
        stale.map_or(Waited::Ended(result), Waited::Stale)
    }

    /// Lets a task drive the load of a stale key. Returns the load if there is no stale value, or no runtime.
    fn continue_in_background<Q>(&self, key: &Q, open: OpenLoad<K, V>) -> Option<OpenLoad<K, V>>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        let hash = open.id.hash;
        let is_stale = self.lock(hash).is_kept(hash, key);
        let Some(runtime) = Runtime::current().filter(|_| is_stale) else { return Some(open) };

        let cache = self.clone();
        runtime.spawn(async move {
            let load = Arc::clone(&open.load);
            let mut result = pin!(load.result());
            let clock = &cache.0.options.clock;
            while let Either::Right(_) =
                select(&mut result, pin!(clock.timer(SUSPECT_HANG_AFTER))).await
            {
                let mut shard = cache.lock(hash);
                shard.loads.close(open.id);

                let key = shard.loads.key(open.id).filter(|key| shard.is_kept::<K>(hash, key));
                let Some(key) = key else { break };
                let earlier = shard.loads.closed_before(open.id, key);
                drop(shard);

                // The oldest load continues, or loads that are merely slow would never replace the value. But it may
                // hang, so a second one continues too, and each such load gets more time than the one before.
                match &earlier[..] {
                    [] => {}
                    [oldest] if load.age(clock) <= oldest.age(clock) / 2 => {}
                    _ => break,
                }
            }
        });
        None
    }
}

enum Waited<V> {
    /// The load has failed or is slow, and the cache has this value.
    Stale(MaybeStale<V>),
    Ended(SharedResult<V>),
}
