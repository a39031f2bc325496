//! Tests `get_many_or_load_async`, which loads many keys with a single call to the loader.

use std::future::{pending, ready};
use std::sync::{Arc, OnceLock, mpsc};

use futures_util::FutureExt;
use voussoir_cache::{Cache, CacheEvent, WeakCache};

type Loaded = Result<Vec<(u32, u32)>, &'static str>;

#[tokio::test]
async fn only_missing_keys_are_loaded_and_each_of_them_once() {
    let cache = Cache::new(100);
    cache.insert(1, 10);

    let load = |missing| {
        assert_eq!(missing, [3, 2]);
        ready(Loaded::Ok(vec![(1, 0), (2, 20), (9, 90)]))
    };

    let found = cache.get_many_or_load_async([3, 1, 2, 3, 1], load).await.unwrap();
    assert_eq!(found, [(1, 10), (2, 20)].into());

    let again = cache.get_many_or_load_async([1, 2], |_| ready(Loaded::Err("not needed")));
    assert_eq!(again.await.unwrap(), found);
    assert_eq!(cache.len(), 2);
}

#[tokio::test]
async fn an_insert_or_removal_during_a_load_is_not_overwritten_by_the_loaded_value() {
    let cache = Cache::new(100);
    let load = async |_| {
        cache.remove(&1);
        cache.insert(2, 21);
        Loaded::Ok(vec![(1, 10), (2, 20), (3, 30)])
    };

    assert_eq!(cache.get_many_or_load_async([1, 2, 3], load).await.unwrap().len(), 3);
    assert_eq!([1, 2, 3].map(|key| cache.get(&key)), [None, Some(21), Some(30)]);
}

#[tokio::test]
async fn a_load_that_hangs_or_fails_blocks_no_other_caller() {
    let cache = Cache::new(100);
    let mut hanging = Box::pin(cache.get_many_or_load_async([1], |_| pending::<Loaded>()));
    assert!((&mut hanging).now_or_never().is_none());

    let failed = cache.get_many_or_load_async([1], |_| ready(Loaded::Err("down"))).await;
    assert_eq!(failed.unwrap_err().loader_error(), Some(&"down"));
    assert_eq!(cache.get_or_load_async(&1, |_| ready(Ok::<_, &str>(10))).await, Ok(10));
}

#[tokio::test]
async fn an_observer_sees_each_read_and_each_error_and_may_use_the_cache() {
    let (report, events) = mpsc::channel();
    let own_cache = Arc::new(OnceLock::<WeakCache<u32, u32>>::new());
    let observed = Arc::clone(&own_cache);
    let observe = move |event: &CacheEvent<'_, u32, u32>| {
        let name = match event {
            CacheEvent::Hit { .. } => "hit",
            CacheEvent::Miss { .. } => "miss",
            CacheEvent::LoadFailed { error: Some(_), .. } => "error",
            _ => return,
        };
        let cache = observed.get().and_then(WeakCache::upgrade).unwrap();
        report.send((name, cache.len())).unwrap();
    };
    let cache = Cache::builder(100).observer(observe).build().unwrap();
    own_cache.set(cache.downgrade()).unwrap();
    cache.insert(1, 10);

    let failed = cache.get_many_or_load_async([1, 2, 3], |_| ready(Loaded::Err("down"))).await;
    assert!(failed.is_err());
    let expected = ["hit", "miss", "miss", "error", "error"].map(|name| (name, 1));
    assert_eq!(events.try_iter().collect::<Vec<_>>(), expected);
}
