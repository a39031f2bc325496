//! Tasks and threads make random calls while the data changes. Once a `remove`, `clear`, or
//! `retain` has returned, later calls must not get a value from before the removal.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::thread;

use futures_util::poll;
use test_support::cases;
use voussoir_cache::{Cache, ManualClock};
use voussoir_core::internal::Random;

use crate::support::{SEC, YieldTimes};

/// A cache in front of a database with three keys, whose values are version numbers.
struct Model {
    cache: Cache<usize, u64>,
    clock: ManualClock,
    database: [AtomicU64; 3],
    /// For each key, the oldest version that a call may still return. All older versions have been
    /// removed from the cache.
    oldest: [AtomicU64; 3],
}

async fn work(model: Arc<Model>, seed: u64, may_block: bool) {
    let Model { cache, clock, database, oldest } = &*model;
    let mut random = Random::seeded(seed);
    for _ in 0..cases(5000, 1_000_000) {
        let key = random.below(3) as usize;
        let polls = random.below(4) as usize;
        let fails = random.below(8) == 0;
        let read = |key: usize| if fails { Err("down") } else { Ok(database[key].load(SeqCst)) };
        let load = |key| {
            let version = read(key);
            async move { (YieldTimes(polls).await, version).1 }
        };

        let expected = oldest[key].load(SeqCst);
        let found = match random.below(16) {
            removal @ 0..3 => {
                let version = database[key].fetch_add(1, SeqCst) + 1;
                match removal {
                    0 => _ = cache.remove(&key),
                    1 => cache.retain(move |other, value| *other != key || *value >= version),
                    _ => cache.clear(),
                }
                oldest[key].fetch_max(version, SeqCst);
                None
            }
            3..6 => {
                clock.advance(SEC);
                cache.get_stale(&key)
            }
            6 => {
                let _ = poll!(Box::pin(cache.get_or_load_async(&key, load)));
                cache.get(&key)
            }
            7..11 if may_block => {
                cache.get_or_load(&key, |key| (read(key), thread::yield_now()).0).ok()
            }
            11 => cache.get_or_load_scoped_async(&key, load).await.ok(),
            12 => {
                let _ = poll!(Box::pin(cache.get_or_load_scoped_async(&key, load)));
                cache.get(&key)
            }
            13 => {
                let patience = SEC * random.below(2);
                cache.get_or_stale_async(&key, patience, load).await.ok().map(|found| found.value)
            }
            _ => cache.get_or_load_async(&key, load).await.ok(),
        };

        assert!(found.is_none_or(|found| found >= expected), "{found:?} < {expected}, seed {seed}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cache_call_never_returns_a_value_that_was_removed_before_the_call_began() {
    let clock = ManualClock::new();
    let cache = Cache::builder(2)
        .ttl(3 * SEC)
        .refresh_ahead(5 * SEC / 2)
        .keep_stale(9 * SEC)
        .background_timeout(10 * SEC);
    let cache = cache.clock(&clock).build().unwrap();
    let model =
        Arc::new(Model { cache, clock, database: Default::default(), oldest: Default::default() });

    let mut seeds = Random::seeded(test_support::seed());
    let mut work = |may_block| work(Arc::clone(&model), seeds.next_u64(), may_block);
    let threads =
        [true; 4].map(&mut work).map(|work| thread::spawn(|| futures_executor::block_on(work)));

    for task in [false; 24].map(work).map(tokio::spawn) {
        task.await.unwrap();
    }
    for thread in threads {
        thread.join().unwrap();
    }
}
