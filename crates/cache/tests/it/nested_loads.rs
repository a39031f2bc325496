//! Tests of loaders that request each other's keys. A cycle must end with an error, and not with a
//! stack overflow or a deadlock.

use std::future::ready;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};
use voussoir_cache::{Cache, LoadError};

use crate::support::{YieldTimes, run_all, started};

type Numbers = Cache<u32, u32>;
type Loaded = Result<u32, LoadError<()>>;

/// Requests `key`, and returns whether that is recursive.
async fn is_recursive(cache: Numbers, key: u32) -> bool {
    cache.get_or_load_async(&key, |key| ready(Err::<u32, _>(key))).await
        == Err(LoadError::Recursive)
}

#[test]
fn recursion_is_detected_after_the_first_caller_is_canceled() {
    let cache = Numbers::new(10);
    let load = |key| {
        let cache = cache.clone();
        async move {
            YieldTimes(3).await;
            Ok::<_, ()>(u32::from(is_recursive(cache, key).await))
        }
    };

    let first = started(cache.get_or_load_async(&1, load));
    let second = started(cache.get_or_load_async(&1, load));
    drop(first);
    assert_eq!(run_all(vec![second]), [Ok(1)]);
}

/// Load 1 starts load 2, which then requests key 1. Load 1 finds the cycle and panics, and so the
/// caller that started load 2 is gone. Load 2 retries key 1, whose loader requests key 2 again.
#[test]
fn a_cycle_with_a_panic_does_not_restart_a_running_load() {
    fn first(cache: Numbers) -> BoxFuture<'static, Loaded> {
        let inner = cache.clone();
        let load = async move {
            assert_eq!(second(inner).await, Err(LoadError::Recursive));
            panic!("intended")
        };
        async move { cache.get_or_load_async(&1, |_| load).await }.boxed()
    }

    async fn second(cache: Numbers) -> Loaded {
        let inner = cache.clone();
        let load = async move {
            // Key 0 counts the loads of key 2.
            inner.insert(0, inner.get(&0).unwrap_or(0) + 1);
            YieldTimes(1).await;
            first(inner).await.or(Err(()))
        };
        cache.get_or_load_async(&2, |_| load).await
    }

    let cache = Numbers::new(10);
    let _parked = started(first(cache.clone()));
    assert!(second(cache.clone()).now_or_never().is_some_and(|result| result.is_err()));
    assert_eq!(cache.get(&0), Some(1));
}

/// Each key has a caller of its own, besides the loader that requests it. Only nested polls find
/// the cycle, so none of these loads may move into a task.
#[tokio::test(start_paused = true)]
async fn a_long_cycle_of_shared_loads_is_detected() {
    const LENGTH: u32 = 80;

    let cache = &Numbers::new(10);
    let load = |key: u32| {
        let cache = cache.clone();
        async move {
            sleep(Duration::from_secs(1)).await;
            let next = (key + 1) % LENGTH;
            let loaded = cache.get_or_load_async(&next, |_| ready(Ok::<_, ()>(0))).await;
            if loaded == Err(LoadError::Recursive) { Ok(1) } else { loaded.or(Err(())) }
        }
    };
    let callers = (0..LENGTH).map(|key| async move { cache.get_or_load_async(&key, load).await });

    let results = timeout(Duration::from_mins(1), join_all(callers)).await.expect("a deadlock");
    assert!(results.iter().all(|result| *result == Ok(1)), "{results:?}");
}
