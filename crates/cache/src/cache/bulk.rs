//! Calls that load several missing values at once.

use alloc::borrow::ToOwned;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::future::{Future, ready};
use core::hash::{BuildHasher, Hash};
use core::mem;
use core::time::Duration;
use std::collections::HashMap;

use equivalent::Equivalent;
use hashbrown::HashTable;
use voussoir_core::internal::ReadClock;

use super::lead::{Lead, run};
use super::load::{Found, Look};
use super::wait::{Wait, Waited};
use super::{Cache, Shared};
use crate::load::{Failure, LoadError, Outcome, Waiter, block_on};

/// The error that waiters receive for a key that a bulk load did not find. Other bulk loads accept it
/// as the answer. Loads of a single key try their own loader.
struct Absent;

/// What is known about a key.
#[derive(Clone)]
enum Answer<V> {
    Unknown,
    Absent,
    Value(V),
}

impl<V> Answer<V> {
    fn into_value(self) -> Option<V> {
        match self {
            Self::Value(value) => Some(value),
            Self::Unknown | Self::Absent => None,
        }
    }
}

/// The load of another caller, with the index of its key.
type OtherLoad<K, V> = (usize, Wait<K, V>);

/// A bulk load under way.
struct Bulk<'a, Q, K, V> {
    keys: &'a [Q],
    results: Vec<Answer<V>>,
    /// The keys that this call loads next, by their index.
    leads: Vec<(usize, Lead<K, V>)>,
    /// Repeated keys among those, each with the index of its first occurrence.
    repeated: Vec<(usize, usize)>,
    look: Look,
}

impl<Q: Equivalent<K>, K, V> Bulk<'_, Q, K, V> {
    /// Returns the indices of a key that has no result yet.
    fn unknown(&self, key: &K) -> Vec<usize> {
        let unknown = |at: &usize| matches!(self.results[*at], Answer::Unknown);
        (0..self.keys.len()).filter(unknown).filter(|&at| self.keys[at].equivalent(key)).collect()
    }
}

impl<K: Hash + Eq + Clone, V: Clone, S: BuildHasher, C: ReadClock> Cache<K, V, S, C> {
    /// Returns the values of several keys, in the order of the keys. Loads the missing ones with one call
    /// of `loader`.
    ///
    /// `loader` receives the keys that nobody else is loading, and returns the values that it found, in
    /// any order. Keys without a value get `None`. The call then waits for the keys that other callers
    /// load, and runs `loader` for those whose other load was abandoned.
    ///
    /// An aging value that may be served is returned as it is. It is reloaded by calls for a single key.
    ///
    /// ```
    /// use std::convert::Infallible;
    /// use voussoir_cache::Cache;
    ///
    /// let cache = Cache::<u32, u32>::builder(100).build()?;
    /// cache.insert(1, 10);
    /// let found = cache.get_many_or_load(&[1, 2, 3], |missing| {
    ///     assert_eq!(missing, [2, 3]);
    ///     Ok::<_, Infallible>(vec![(2, 20)])
    /// })?;
    /// assert_eq!(found, [Some(10), Some(20), None]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns the error of the first load that fails, unless all of its keys have old values that
    /// [may be served](crate::CacheBuilder::stale_if_error). Values that were loaded before it are stored.
    ///
    /// # Panics
    ///
    /// Panics if `loader` panics.
    ///
    /// Complexity: O(keys).
    pub fn get_many_or_load<Q, E>(
        &self,
        keys: &[Q],
        mut loader: impl FnMut(&[K]) -> Result<Vec<(K, V)>, E>,
    ) -> Result<Vec<Option<V>>, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K>,
        E: Send + Sync + 'static,
    {
        block_on(self.shared.load_many(keys, Waiter::Thread, |missing| ready(loader(&missing))))
    }

    /// Like [`get_many_or_load`](Self::get_many_or_load), for tasks. Works on any runtime.
    ///
    /// If you drop the future, waiting callers load the keys themselves.
    ///
    /// # Errors
    ///
    /// Returns the error of the first load that fails.
    ///
    /// Complexity: O(keys).
    pub async fn get_many_or_load_async<Q, E, F>(
        &self,
        keys: &[Q],
        loader: impl FnMut(Vec<K>) -> F,
    ) -> Result<Vec<Option<V>>, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K>,
        E: Send + Sync + 'static,
        F: Future<Output = Result<Vec<(K, V)>, E>>,
    {
        self.shared.load_many(keys, Waiter::Task, loader).await
    }
}

impl<K: Hash + Eq + Clone, V: Clone, S: BuildHasher, C: ReadClock> Shared<K, V, S, C> {
    async fn load_many<Q, E, F>(
        &self,
        keys: &[Q],
        waiter: Waiter,
        mut loader: impl FnMut(Vec<K>) -> F,
    ) -> Result<Vec<Option<V>>, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K>,
        E: Send + Sync + 'static,
        F: Future<Output = Result<Vec<(K, V)>, E>>,
    {
        let look = Look { waiter, records: true, refreshes: false, draw: self.settings.draw() };
        let results = keys.iter().map(|_| Answer::Unknown).collect();
        let mut bulk = Bulk { keys, results, leads: Vec::new(), repeated: Vec::new(), look };
        loop {
            let other = self.find_all::<Q, E>(&mut bulk)?;
            // Loads its own keys before it waits for others: two bulk loads never wait for each other.
            if bulk.leads.is_empty() {
                let Some((at, wait)) = other else { break };
                self.wait_for(&mut bulk, at, wait).await?;
            } else {
                drop(other);
            }
            if bulk.leads.is_empty() {
                continue;
            }
            let (places, leads): (Vec<usize>, Vec<Lead<K, V>>) =
                mem::take(&mut bulk.leads).into_iter().unzip();
            let missing = leads.iter().map(|lead| lead.load.key.clone()).collect();
            let started = self.start_of_load();
            let result = if waiter == Waiter::Thread {
                loader(missing).await
            } else {
                run(&leads, async { loader(missing).await }).await
            };
            let took = self.duration_of_load(started);
            self.store_all(&mut bulk, places, leads, result, took)?;
            for (at, first) in mem::take(&mut bulk.repeated) {
                bulk.results[at] = bulk.results[first].clone();
            }
        }
        Ok(bulk.results.into_iter().map(Answer::into_value).collect())
    }

    /// Looks for all keys that have no result yet, and leads the loads that nobody else does. Returns
    /// the first load of another caller.
    fn find_all<Q, E>(
        &self,
        bulk: &mut Bulk<'_, Q, K, V>,
    ) -> Result<Option<OtherLoad<K, V>>, LoadError<E>>
    where
        Q: Hash + Equivalent<K> + ToOwned<Owned = K>,
        E: Send + Sync + 'static,
    {
        let mut other = None;
        let mut own = HashMap::new();
        for (at, key) in bulk.keys.iter().enumerate() {
            if !matches!(bulk.results[at], Answer::Unknown) {
                continue;
            }
            match self.find_or_lead::<Q, E>(&self.place(key), key, bulk.look) {
                Found::Value(value) => bulk.results[at] = Answer::Value(value),
                Found::Lead(lead, _) => {
                    own.insert(Arc::as_ptr(&lead.load), at);
                    bulk.leads.push((at, lead));
                }
                Found::Wait(wait) => match own.get(&Arc::as_ptr(wait.load())) {
                    Some(&first) => bulk.repeated.push((at, first)),
                    None => drop(other.get_or_insert((at, wait))),
                },
                Found::Failed(failure) => {
                    if let Some(error) = failure.downcast() {
                        return Err(LoadError::Load(error));
                    }
                }
                Found::Missing => {}
            }
        }
        bulk.look.records = false;
        Ok(other)
    }

    /// Waits for the load of another caller. May become the leader of that load.
    async fn wait_for<Q, E>(
        &self,
        bulk: &mut Bulk<'_, Q, K, V>,
        at: usize,
        wait: Wait<K, V>,
    ) -> Result<(), LoadError<E>>
    where
        Q: Equivalent<K>,
        E: Send + Sync + 'static,
    {
        let other = Arc::clone(wait.load());
        match wait.await {
            Waited::Value(value) => bulk.results[at] = Answer::Value(value),
            Waited::Lead(lead) => {
                let same = bulk.unknown(&other.key).into_iter().filter(|&same| same != at);
                bulk.repeated.extend(same.map(|same| (same, at)));
                bulk.leads.push((at, lead));
            }
            Waited::Failed(failure) => {
                if failure.clone().downcast::<Absent>().is_some() {
                    for at in bulk.unknown(&other.key) {
                        bulk.results[at] = Answer::Absent;
                    }
                } else if let Some(error) = failure.downcast() {
                    return Err(LoadError::Load(error));
                }
            }
            Waited::LookAgain => {}
            Waited::Recursive => return Err(LoadError::Recursive),
        }
        Ok(())
    }

    /// Stores the values that `loader` has returned for the keys of `leads`.
    fn store_all<Q, E>(
        &self,
        bulk: &mut Bulk<'_, Q, K, V>,
        places: Vec<usize>,
        leads: Vec<Lead<K, V>>,
        result: Result<Vec<(K, V)>, E>,
        took: Duration,
    ) -> Result<(), LoadError<E>> {
        let found = match result {
            Ok(found) => found,
            // Nobody knows which key the error belongs to, so waiters try each key themselves.
            Err(error) => {
                let old = leads.iter().map(|lead| self.keep_old(lead));
                let old: Option<Vec<V>> = old.collect();
                let old = old.ok_or_else(|| LoadError::Load(Arc::new(error)))?;
                for (at, value) in places.into_iter().zip(old) {
                    bulk.results[at] = Answer::Value(value);
                }
                return Ok(());
            }
        };
        let hash = |(key, _): &(K, V)| self.hasher.hash_one(key);
        let mut table = HashTable::with_capacity(found.len());
        for pair in found {
            table.insert_unique(hash(&pair), pair, hash);
        }
        for (at, lead) in places.into_iter().zip(leads) {
            let is_same = |(key, _): &(K, V)| *key == lead.load.key;
            bulk.results[at] = if let Ok(entry) = table.find_entry(lead.load.hash, is_same) {
                let ((key, value), _) = entry.remove();
                Answer::Value(self.store(lead, key, value, took))
            } else {
                self.end_absent(lead);
                Answer::Absent
            };
        }
        Ok(())
    }

    /// Ends the load of a key that has no value.
    fn end_absent(&self, lead: Lead<K, V>) {
        self.remove_old(&lead);
        // Otherwise a waiter has taken over, and may find a value.
        if lead.is_current() {
            self.place_of(lead.load.hash).shard.lock().loads.take(&lead.load);
            let failure = || Failure::new(Arc::new(Absent));
            lead.finish(|| Outcome::Failed(failure(), voussoir_core::Nanos::ZERO));
        }
    }
}
