//! Loaders, observers, and destructors may call the cache that called them.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use voussoir_cache::{Cache, Compute, EntryOptions, EvictionPolicy};

use crate::support::removals;

/// Calls every operation.
fn do_everything(cache: &Cache<u32, Arc<u32>>, key: u32) {
    let value = || Arc::new(key);
    cache.get(&key);
    cache.insert(key, value());
    cache.insert_with(key + 1, value(), &EntryOptions::new().tag("a").ttl(Duration::from_secs(1)));
    let _ = cache.insert_if_absent(key + 2, value());
    cache.compute(key, |_| Compute::Put(value()));
    let _ = cache.get_many_or_load(&[key + 3, key + 4], |keys| {
        Ok::<_, ()>(keys.iter().map(|&key| (key, Arc::new(key))).collect())
    });
    cache.get_or_insert_with(&(key + 5), value);
    cache.pin(&key);
    cache.resize(7);
    cache.invalidate_tag("a");
    cache.invalidate_if(|key, _| key % 2 == 0);
    cache.invalidate_all();
    cache.run_pending();
    cache.remove(&key);
    cache.resize(20);
    let _ = (cache.iter().count(), cache.hottest(3), cache.stats(), cache.memory_bytes());
    cache.clear();
}

#[test]
fn a_loader_may_call_everything() {
    for policy in EvictionPolicy::ALL {
        let cache = Cache::<u32, Arc<u32>>::builder(20).policy(policy).build().unwrap();
        let load = || {
            do_everything(&cache, 1);
            Ok::<_, ()>(Arc::new(9))
        };
        assert_eq!(cache.get_or_load(&1, load).as_deref(), Ok(&9));
        assert_eq!(cache.get(&1), None, "the loader has cleared the cache");
        let many = cache.get_many_or_load(&[1, 2], |keys| {
            do_everything(&cache, 1);
            Ok::<_, ()>(keys.iter().map(|&key| (key, Arc::new(key))).collect())
        });
        assert_eq!(many.unwrap().iter().flatten().count(), 2);
        assert!(cache.is_empty());
    }
}

#[test]
fn an_observer_may_call_everything_and_hears_of_each_entry_once() {
    let cell = Arc::new(OnceLock::<Cache<u32, Arc<u32>>>::new());
    let (inner, seen) = (Arc::downgrade(&cell), Arc::new(AtomicU64::new(0)));
    let (depth, count) = (AtomicU64::new(0), Arc::clone(&seen));
    let builder = Cache::<u32, Arc<u32>>::builder(20).observer(removals(move |&key, _, _| {
        count.fetch_add(1, Ordering::Relaxed);
        // Its own calls are reported, too: two levels are enough.
        if depth.fetch_add(1, Ordering::Relaxed) < 2
            && let Some(cell) = inner.upgrade()
            && let Some(cache) = cell.get()
        {
            do_everything(cache, key);
        }
        depth.fetch_sub(1, Ordering::Relaxed);
    }));
    let cache = cell.get_or_init(|| builder.build().unwrap());
    for key in 0..50 {
        do_everything(cache, key);
    }
    let stats = cache.stats();
    assert_eq!(stats.observer_panics, 0);
    let gone = stats.replaced + stats.evicted + stats.expired + stats.removed + stats.invalidated;
    assert_eq!(seen.load(Ordering::Relaxed), gone + stats.rejected, "{stats:?}");
    assert_eq!(stats.inserted, gone + cache.len() as u64);
}

/// Calls its cache when it is dropped.
struct Restless(Weak<OnceLock<Cache<u32, Arc<Self>>>>);

static DROPS: AtomicU64 = AtomicU64::new(0);

impl Drop for Restless {
    fn drop(&mut self) {
        let Some(cell) = self.0.upgrade() else { return };
        let Some(cache) = cell.get() else { return };
        DROPS.fetch_add(1, Ordering::Relaxed);
        let quiet = || Arc::new(Self(Weak::new()));
        cache.insert(1000, quiet());
        cache.get(&1);
        cache.get_or_insert_with(&1001, quiet);
        cache.remove(&1000);
        cache.run_pending();
        cache.invalidate_tag("none");
        let _ = (cache.iter().count(), cache.stats());
    }
}

#[test]
fn a_value_may_call_its_cache_when_it_is_dropped() {
    for policy in EvictionPolicy::ALL {
        let cell = Arc::new(OnceLock::new());
        let builder = Cache::<u32, Arc<Restless>>::builder(20).policy(policy);
        let cache = cell.get_or_init(|| builder.shards(1).build().unwrap());
        let value = || Arc::new(Restless(Arc::downgrade(&cell)));
        DROPS.store(0, Ordering::Relaxed);
        for key in 0..40 {
            cache.insert(key, value());
        }
        for key in 0..40 {
            cache.insert(key, value());
        }
        assert!(DROPS.load(Ordering::Relaxed) >= 60, "evicted and replaced");
        drop(cache.insert_with(2, value(), &EntryOptions::new().tag("a")));
        cache.invalidate_tag("a");
        drop(cache.insert(3, value()));
        cache.compute(3, |_| Compute::Put(value()));
        cache.invalidate_all();
        cache.run_pending();
        for key in 0..20 {
            cache.insert(key, value());
        }
        cache.resize(1);
        cache.clear();
    }
}

/// An error whose drop calls the cache.
struct CallsOnDrop(Cache<u32, u32>, Arc<AtomicU64>);

impl Drop for CallsOnDrop {
    fn drop(&mut self) {
        self.0.insert(2, 2);
        self.1.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_remembered_error_may_call_the_cache_when_it_is_dropped() {
    let builder = Cache::<u32, u32>::builder(100).negative_ttl(Duration::from_secs(100));
    let (cache, drops) = (builder.build().unwrap(), Arc::new(AtomicU64::new(0)));
    let result = cache.get_or_load(&1, || Err(CallsOnDrop(cache.clone(), Arc::clone(&drops))));
    assert!(result.is_err());
    drop(result);
    assert_eq!(drops.load(Ordering::Relaxed), 0, "remembered");
    cache.insert(1, 1);
    assert_eq!((drops.load(Ordering::Relaxed), cache.len()), (1, 2));
}

/// Calls its cache when it is cloned, which is not allowed.
#[cfg(debug_assertions)]
struct CallsOnClone(Cache<u8, Self>);

#[cfg(debug_assertions)]
impl Clone for CallsOnClone {
    fn clone(&self) -> Self {
        self.0.get(&1);
        Self(self.0.clone())
    }
}

#[test]
#[cfg(debug_assertions)]
fn a_clone_that_calls_the_cache_panics_instead_of_deadlocking() {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    let cache = Cache::<u8, CallsOnClone>::builder(10).build().unwrap();
    cache.insert(1, CallsOnClone(cache.clone()));
    assert!(catch_unwind(AssertUnwindSafe(|| cache.get(&1))).is_err());
    assert!(catch_unwind(AssertUnwindSafe(|| cache.hottest(1))).is_err());
    assert_eq!(cache.len(), 1, "the cache is intact");
    cache.clear();
}
