//! Aging values are reloaded by one caller, and served meanwhile.

use std::cell::RefCell;
use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use voussoir_cache::{Cache, EntryOptions, RandomState};
use voussoir_core::ManualClock;

use crate::support::{Polled, YieldTimes, is_long};

const SEC: Duration = Duration::from_secs(1);

fn unexpected() -> Result<u64, &'static str> {
    panic!("nobody should load the value")
}

#[test]
fn a_stale_value_is_served_while_one_caller_reloads_it() {
    let clock = ManualClock::new();
    let builder = Cache::<u32, u64>::builder(10).ttl(10 * SEC).stale_while_revalidate(5 * SEC);
    let cache = builder.clock(clock.clone()).build().unwrap();
    cache.insert(1, 1);
    clock.advance(10 * SEC);
    assert_eq!(cache.get(&1), None, "plain reads never return an expired value");
    let (loading, finish) = (Barrier::new(2), Barrier::new(2));
    thread::scope(|scope| {
        scope.spawn(|| {
            let slow = || {
                loading.wait();
                finish.wait();
                Ok::<_, &str>(2)
            };
            assert_eq!(cache.get_or_load(&1, slow), Ok(2));
        });
        loading.wait();
        assert_eq!(cache.get_or_load(&1, unexpected), Ok(1));
        finish.wait();
    });
    assert_eq!(cache.get(&1), Some(2));
}

/// During an outage every caller used to wait for a load that failed.
#[test]
fn an_outage_delays_one_caller_per_attempt() {
    for negative_ttl in [Duration::ZERO, 10 * SEC] {
        let pause = negative_ttl.max(SEC);
        let clock = ManualClock::new();
        let builder = Cache::<u32, u64>::builder(10).ttl(10 * SEC).stale_if_error(600 * SEC);
        let cache = builder.negative_ttl(negative_ttl).clock(clock.clone()).build().unwrap();
        cache.insert(1, 1);
        clock.advance(10 * SEC);
        let fail = || async {
            YieldTimes(1).await;
            Err::<u64, _>("down")
        };
        for attempt in 0..3 {
            let mut first = Polled::new(cache.get_or_load_async(&1, fail));
            assert!(first.poll().is_pending(), "attempt {attempt}");
            assert_eq!(
                cache.get_or_load(&1, unexpected),
                Ok(1),
                "the others receive the old value"
            );
            assert_eq!(first.poll(), Poll::Ready(Ok(1)));
            clock.advance(pause / 2);
            assert_eq!(cache.get_or_load(&1, unexpected), Ok(1), "no attempt during the pause");
            clock.advance(pause / 2);
        }
        assert_eq!(cache.get_or_load(&1, || Ok::<_, &str>(2)), Ok(2));
        clock.advance(610 * SEC);
        assert!(cache.get_or_load(&1, || Err("down")).is_err(), "the old value is too old");
    }
}

#[test]
fn values_are_reloaded_before_they_expire() {
    let clock = ManualClock::new();
    let builder = Cache::<u32, u64>::builder(10).ttl(10 * SEC).clock(clock.clone());
    let cache = builder.refresh_ahead(2 * SEC).build().unwrap();
    cache.insert(1, 1);
    clock.advance(7 * SEC);
    assert_eq!(cache.get_or_load(&1, unexpected), Ok(1));
    clock.advance(SEC);
    assert_eq!(cache.get_or_load(&1, || Ok::<_, &str>(2)), Ok(2));
    clock.advance(7 * SEC);
    assert_eq!(cache.get(&1), Some(2));
    // An entry that lives less than 2 s is not reloaded by every read.
    cache.insert_with(2, 1, &EntryOptions::new().ttl(SEC));
    assert_eq!(cache.get_or_load(&2, unexpected), Ok(1));
    clock.advance(SEC / 2);
    assert_eq!(cache.get_or_load(&2, || Ok::<_, &str>(2)), Ok(2));
}

#[test]
fn early_refreshes_are_as_frequent_as_the_formula_says() {
    let clock = ManualClock::new();
    let builder = Cache::<u32, u64>::builder(10).ttl(10 * SEC).seed(4).clock(clock.clone());
    let cache = builder.early_refresh(1.0).build().unwrap();
    let rounds = if is_long() { 200_000 } else { 20_000 };
    let mut refreshed = 0_u32;
    for _ in 0..rounds {
        cache.remove(&1);
        let slow = || {
            clock.advance(2 * SEC);
            Ok::<_, &str>(0)
        };
        cache.get_or_load(&1, slow).unwrap();
        clock.advance(6 * SEC); // 4 s are left, and the load took 2 s
        let refresh = || {
            refreshed += 1;
            Ok::<_, &str>(0)
        };
        cache.get_or_load(&1, refresh).unwrap();
    }
    let (share, expected) = (f64::from(refreshed) / f64::from(rounds), (-2.0_f64).exp());
    assert!((share - expected).abs() < 0.01, "{share} for {expected}");
}

type Hook = Box<dyn FnOnce()>;

thread_local! {
    static ON_CLONE: RefCell<Option<Hook>> = const { RefCell::new(None) };
}

/// A key whose next clone runs a function: after a caller has seen an aging value, and before it starts
/// to reload it.
#[derive(PartialEq, Eq, Hash)]
struct Key;

impl Clone for Key {
    fn clone(&self) -> Self {
        let hook = ON_CLONE.with(|hook| hook.borrow_mut().take());
        if let Some(hook) = hook {
            hook();
        }
        Self
    }
}

#[test]
fn a_caller_whose_refresh_comes_too_late_serves_the_new_value() {
    let clock = ManualClock::new();
    let builder = Cache::builder(10).ttl(SEC).stale_while_revalidate(10 * SEC);
    let cache: Cache<Key, u64, RandomState, ManualClock> =
        builder.clock(clock.clone()).build().unwrap();
    cache.insert(Key, 1);
    clock.advance(2 * SEC);
    let other = cache.clone();
    let refresh = move || assert_eq!(other.get_or_load(&Key, || Ok::<_, Infallible>(2)), Ok(2));
    ON_CLONE.with(|hook| *hook.borrow_mut() = Some(Box::new(refresh)));
    assert_eq!(cache.get_or_load(&Key, unexpected), Ok(2));
}

/// The second look-up, with a new load at hand, ignored errors.
#[test]
fn a_caller_whose_load_comes_too_late_shares_a_remembered_error() {
    let builder = Cache::builder(10).negative_ttl(SEC).clock(ManualClock::new());
    let cache: Cache<Key, u64, RandomState, ManualClock> = builder.build().unwrap();
    let other = cache.clone();
    let fail = move || assert!(other.get_or_load(&Key, || Err("down")).is_err());
    ON_CLONE.with(|hook| *hook.borrow_mut() = Some(Box::new(fail)));
    assert!(cache.get_or_load(&Key, unexpected).is_err());
}

#[test]
fn an_aging_value_is_reloaded_once_for_all_threads() {
    let clock = ManualClock::new();
    let builder = Cache::<u32, u64>::builder(100).ttl(SEC).stale_while_revalidate(1000 * SEC);
    let cache = builder.clock(clock.clone()).build().unwrap();
    cache.insert(1, 0);
    let rounds = if is_long() { 100_000 } else { 2000 };
    let (loads, threads) = (AtomicU64::new(0), 4);
    let (start, end) = (Barrier::new(threads), Barrier::new(threads));
    thread::scope(|scope| {
        for thread in 0..threads {
            let (cache, clock, loads, start, end) = (&cache, &clock, &loads, &start, &end);
            scope.spawn(move || {
                for _ in 0..rounds {
                    if thread == 0 {
                        clock.advance(2 * SEC);
                    }
                    start.wait();
                    let load = || Ok::<_, Infallible>(loads.fetch_add(1, Ordering::Relaxed));
                    cache.get_or_load(&1, load).unwrap();
                    end.wait();
                }
            });
        }
    });
    assert_eq!(loads.into_inner(), rounds);
}

/// Checks that the cache takes the load of key 1 for instant: such a value is never refreshed early.
fn assert_load_was_instant(cache: &Cache<u32, u64, RandomState, ManualClock>, clock: &ManualClock) {
    clock.advance(999 * SEC);
    for _ in 0..10_000 {
        assert_eq!(cache.get_or_load(&1, unexpected), Ok(2));
    }
}

#[test]
fn only_the_loader_counts_as_the_duration_of_a_load() {
    let early = |clock: &ManualClock| {
        let builder = Cache::builder(100).ttl(1000 * SEC).early_refresh(1.0).seed(3);
        builder.clock(clock.clone()).build().unwrap()
    };
    // Not the wait for another thread whose loader panics.
    let clock = ManualClock::new();
    let (cache, began) = (early(&clock), Barrier::new(2));
    thread::scope(|scope| {
        scope.spawn(|| {
            let load = || -> Result<u64, Infallible> {
                began.wait();
                thread::sleep(Duration::from_millis(50));
                clock.advance(500 * SEC);
                resume_unwind(Box::new("planned"))
            };
            assert!(catch_unwind(AssertUnwindSafe(|| cache.get_or_load(&1, load))).is_err());
        });
        began.wait();
        assert_eq!(cache.get_or_load(&1, || Ok::<_, Infallible>(2)), Ok(2));
    });
    assert_load_was_instant(&cache, &clock);
}

/// Only values that had not expired were removed, so loading calls still received the others.
#[test]
fn no_stale_value_is_served_after_an_invalidation() {
    type Invalidate = fn(&Cache<u32, u64, RandomState, ManualClock>);
    let ways: [Invalidate; 5] = [
        |cache| assert_eq!(cache.remove(&1), None),
        Cache::clear,
        Cache::invalidate_all,
        |cache| assert_eq!(cache.invalidate_if(|key, _| *key == 1), 1),
        |cache| assert_eq!(cache.invalidate_tag("tag"), 1),
    ];
    for (way, invalidate) in ways.into_iter().enumerate() {
        let clock = ManualClock::new();
        let builder = Cache::<u32, u64>::builder(10).ttl(SEC).stale_while_revalidate(9 * SEC);
        let cache = builder.clock(clock.clone()).build().unwrap();
        cache.insert_with(1, 1, &EntryOptions::new().tag("tag"));
        clock.advance(2 * SEC);
        invalidate(&cache);
        assert_eq!(cache.get_or_load(&1, || Err("down")).ok(), None, "way {way}");
    }
}

/// Calls for several keys returned the error although all had old values.
#[test]
fn bulk_loads_survive_an_outage_too() {
    let clock = ManualClock::new();
    let builder = Cache::<u32, u64>::builder(10).ttl(SEC).stale_if_error(9 * SEC);
    let cache = builder.clock(clock.clone()).build().unwrap();
    cache.insert(1, 10);
    cache.insert(2, 20);
    clock.advance(2 * SEC);
    let mut attempts = 0;
    for _ in 0..3 {
        let found = cache.get_many_or_load(&[1, 2], |_| {
            attempts += 1;
            Err("down")
        });
        assert_eq!(found, Ok(vec![Some(10), Some(20)]));
    }
    assert_eq!(attempts, 1, "the cache pauses after a failure");
    assert!(cache.get_many_or_load(&[1, 3], |_| Err("down")).is_err(), "key 3 has no old value");
}
