//! A missing value is loaded once, whatever happens meanwhile.

use std::convert::Infallible;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Barrier, Mutex};
use std::task::Poll;
use std::thread;
use std::time::Duration;

use voussoir_cache::{Cache, Compute, EntryOptions, Inserted, LoadError, RandomState};
use voussoir_core::ManualClock;

use crate::support::{Polled, YieldTimes, is_long, run, run_all};

const SEC: Duration = Duration::from_secs(1);

fn cache() -> Cache<u32, u64> {
    Cache::builder(1000).build().unwrap()
}

fn failure<E>(error: E) -> LoadError<E> {
    LoadError::Load(Arc::new(error))
}

#[test]
fn a_thousand_callers_of_one_key_make_one_load() {
    let (cache, loads) = (cache(), AtomicU64::new(0));
    let start = Barrier::new(1000);
    thread::scope(|scope| {
        for _ in 0..1000 {
            scope.spawn(|| {
                start.wait();
                let value = cache.get_or_insert_with(&1, || {
                    thread::sleep(Duration::from_millis(50));
                    loads.fetch_add(1, Ordering::Relaxed) + 7
                });
                assert_eq!(value, 7);
            });
        }
    });
    assert_eq!(loads.into_inner(), 1);
}

#[test]
fn loads_of_different_keys_do_not_wait_for_each_other() {
    // Passed only if all eight loads are under way at once.
    let (cache, together) =
        (Cache::<u32, u64>::builder(8).shards(1).build().unwrap(), Barrier::new(8));
    thread::scope(|scope| {
        for key in 0..8 {
            let (cache, together) = (&cache, &together);
            scope.spawn(move || {
                cache.get_or_insert_with(&key, || u64::from(together.wait().is_leader()))
            });
        }
    });
}

#[test]
fn an_insertion_during_a_load_wins() {
    let cache = cache();
    let found = cache.get_or_load(&1, || {
        cache.insert(1, 2);
        Ok::<_, ()>(1)
    });
    assert_eq!((found, cache.get(&1)), (Ok(2), Some(2)));
}

#[test]
fn an_invalidation_during_a_load_keeps_its_value_out() {
    type Invalidate = fn(&Cache<u32, u64>);
    let ways: [Invalidate; 4] = [
        |cache| assert_eq!(cache.remove(&1), None),
        |cache| cache.clear(),
        Cache::invalidate_all,
        |cache| assert_eq!(cache.invalidate_if(|key, _| *key == 1), 0),
    ];
    for invalidate in ways {
        let cache = cache();
        let found = cache.get_or_load(&1, || {
            invalidate(&cache);
            Ok::<_, ()>(1)
        });
        assert_eq!((found, cache.get(&1)), (Ok(1), None));
    }
}

/// Each invalidation used to discard all loads, so a cache with frequent ones never filled.
#[test]
fn an_invalidation_discards_only_the_loads_that_it_concerns() {
    let tagged = |_: &u32, value: &u64| EntryOptions::new().tag(format!("value {value}"));
    let cache = Cache::<u32, u64>::builder(100).entry_options(tagged).build().unwrap();
    let load = |cache: &Cache<u32, u64>| {
        cache.get_or_load(&1, || {
            cache.invalidate_tag("value 2");
            cache.invalidate_if(|_, value| value == Some(&1));
            cache.invalidate_if(|key, _| *key == 2);
            Ok::<_, ()>(1)
        })
    };
    assert_eq!((load(&cache), cache.get(&1)), (Ok(1), Some(1)));
    let plain = self::cache();
    assert_eq!((load(&plain), plain.get(&1)), (Ok(1), Some(1)));
}

#[test]
fn loaded_values_carry_tags_and_are_not_stored_if_one_was_invalidated() {
    let tagged = |_: &u32, _: &u64| EntryOptions::new().tag("shop");
    let cache = Cache::<u32, u64>::builder(100).entry_options(tagged).build().unwrap();
    assert_eq!(cache.get_or_load(&1, || Ok::<_, ()>(1)), Ok(1));
    assert_eq!((cache.invalidate_tag("shop"), cache.len()), (1, 0));

    let load = |value| {
        let cache = &cache;
        Polled::new(async move {
            let loader = || async {
                YieldTimes(1).await;
                Ok::<_, ()>(value)
            };
            cache.get_or_load_async(&1, loader).await
        })
    };
    let (mut first, mut before, mut after) = (load(1), load(2), load(3));
    assert!(first.poll().is_pending() && before.poll().is_pending());
    cache.invalidate_tag("shop");
    assert!(after.poll().is_pending());
    // Only callers that asked before the invalidation receive the older value.
    assert_eq!(run_all(vec![first, before, after]), [Ok(1), Ok(1), Ok(3)]);
    assert_eq!(cache.get(&1), Some(3));
}

#[test]
fn a_loader_that_requests_its_own_key_gets_an_error() {
    let cache = cache();
    let found = cache.get_or_load(&1, || {
        assert_eq!(cache.get_or_load(&2, || Ok::<_, ()>(2)), Ok(2));
        assert_eq!(cache.get_or_load(&1, || Ok::<_, ()>(9)), Err(LoadError::Recursive));
        let many = cache.get_many_or_load(&[1], |_| Ok::<_, ()>(vec![]));
        assert_eq!(many, Err(LoadError::Recursive));
        Ok::<_, ()>(1)
    });
    assert_eq!(found, Ok(1));
    // Without an error to return, the inner call makes its own value.
    assert_eq!(cache.get_or_insert_with(&3, || cache.get_or_insert_with(&3, || 4) + 1), 5);
    let found = run(cache.get_or_load_async(&4, || async {
        let inner = cache.get_or_load_async(&4, || async { Ok::<_, ()>(9) }).await;
        assert_eq!(inner, Err(LoadError::Recursive));
        Ok::<_, ()>(4)
    }));
    assert_eq!(found, Ok(4));
}

/// Three threads, each of whose loaders requests the key of the next one.
#[test]
fn threads_that_would_wait_in_a_circle_get_one_error() {
    let (cache, together, errors) = (cache(), Barrier::new(3), AtomicU32::new(0));
    thread::scope(|scope| {
        for key in 0..3 {
            let (cache, together, errors) = (&cache, &together, &errors);
            scope.spawn(move || {
                let value = cache.get_or_load(&key, || {
                    together.wait();
                    let next = cache.get_or_load(&((key + 1) % 3), || Ok::<_, Infallible>(100));
                    if next == Err(LoadError::Recursive) {
                        errors.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok::<_, Infallible>(next.unwrap_or(7))
                });
                assert_eq!(value, Ok(7));
            });
        }
    });
    assert_eq!(errors.into_inner(), 1);
}

#[test]
fn a_panic_reaches_only_its_caller_and_the_next_one_loads() {
    let (cache, tries) = (cache(), AtomicU64::new(0));
    let start = Barrier::new(8);
    let panics: usize = thread::scope(|scope| {
        let caller = || {
            start.wait();
            let make = || {
                thread::sleep(Duration::from_millis(10));
                if tries.fetch_add(1, Ordering::Relaxed) < 3 {
                    resume_unwind(Box::new("planned"));
                }
                7
            };
            let call = || cache.get_or_insert_with(&1, make);
            usize::from(catch_unwind(AssertUnwindSafe(call)).is_err())
        };
        let threads: Vec<_> = (0..8).map(|_| scope.spawn(caller)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    assert_eq!((panics, tries.into_inner(), cache.get(&1)), (3, 4, Some(7)));
}

#[test]
fn a_task_that_is_dropped_at_any_await_passes_its_load_on() {
    for polls in 1..5 {
        let cache = cache();
        let load = |value| {
            let cache = &cache;
            Polled::new(async move {
                let loader = || async move {
                    YieldTimes(3).await;
                    Ok::<_, ()>(value)
                };
                cache.get_or_load_async(&1, loader).await
            })
        };
        let (mut first, second, third) = (load(1), load(2), load(3));
        let done = (0..polls).any(|_| first.poll().is_ready());
        drop(first);
        let value = if done { 1 } else { 2 };
        assert_eq!(run_all(vec![second, third]), [Ok(value), Ok(value)], "after {polls} polls");
    }
}

#[test]
fn errors_are_shared_unless_the_cache_is_told_not_to() {
    for share in [true, false] {
        let cache = Cache::<u32, u32>::builder(10).share_errors(share).build().unwrap();
        let calls = AtomicU32::new(0);
        let caller = |number: u32| {
            let (cache, calls) = (&cache, &calls);
            Polled::new(async move {
                let loader = || async move {
                    YieldTimes(2).await;
                    calls.fetch_add(1, Ordering::Relaxed);
                    if number < 2 { Err(number) } else { Ok(number) }
                };
                cache.get_or_load_async(&1, loader).await
            })
        };
        let found = run_all((0..4).map(caller).collect());
        if share {
            assert_eq!(found, vec![Err(failure(0)); 4]);
            assert_eq!((calls.into_inner(), cache.get(&1)), (1, None));
        } else {
            assert_eq!(found, [Err(failure(0)), Err(failure(1)), Ok(2), Ok(2)]);
            assert_eq!((calls.into_inner(), cache.get(&1)), (3, Some(2)));
        }
    }
}

#[test]
fn an_error_of_another_type_lets_a_caller_try_its_own_loader() {
    let (cache, began) = (cache(), Barrier::new(2));
    thread::scope(|scope| {
        scope.spawn(|| {
            let failed = cache.get_or_load(&1, || {
                began.wait();
                thread::sleep(Duration::from_millis(20));
                Err::<u64, _>("an error of type &str")
            });
            assert!(failed.is_err());
        });
        began.wait();
        assert_eq!(cache.get_or_load(&1, || Ok::<_, Infallible>(9)), Ok(9));
    });
}

#[test]
fn a_caller_waits_at_most_as_long_as_it_says() {
    let (cache, began, done) = (cache(), Barrier::new(2), Barrier::new(2));
    thread::scope(|scope| {
        scope.spawn(|| {
            cache.get_or_insert_with(&1, || {
                began.wait();
                done.wait();
                1
            })
        });
        began.wait();
        let short = Duration::from_millis(5);
        let waited = cache.get_or_load_within(&1, short, || Ok::<_, Infallible>(2));
        assert_eq!(waited, Err(LoadError::TimedOut));
        done.wait();
    });
    assert_eq!(cache.get(&1), Some(1));
}

type Timed = Cache<u32, u32, RandomState, ManualClock>;

fn remembering(clock: &ManualClock) -> Timed {
    Cache::builder(100).negative_ttl(100 * SEC).clock(clock.clone()).build().unwrap()
}

/// Returns whether the cache remembers an error of key 1.
fn is_remembered(cache: &Timed) -> bool {
    let result = cache.get_or_load(&1, || Ok::<_, &str>(0));
    cache.remove(&1);
    result.is_err()
}

#[test]
fn errors_are_remembered_for_the_negative_ttl() {
    let clock = ManualClock::new();
    let cache = remembering(&clock);
    let loads = AtomicU64::new(0);
    let fail = || {
        loads.fetch_add(1, Ordering::Relaxed);
        Err::<u32, _>("down")
    };
    for _ in 0..5 {
        assert_eq!(cache.get_or_load(&1, fail), Err(failure("down")));
    }
    assert_eq!(loads.load(Ordering::Relaxed), 1);
    clock.advance(100 * SEC);
    assert!(cache.get_or_load(&1, fail).is_err());
    assert_eq!(loads.load(Ordering::Relaxed), 2);
}

#[test]
fn any_insertion_or_removal_forgets_an_error() {
    type Change = fn(&Timed);
    let ways: [Change; 5] = [
        |cache| {
            let options = EntryOptions::new().ttl(SEC);
            assert_eq!(cache.insert_with(1, 5, &options), Inserted::New);
        },
        |cache| assert_eq!(cache.insert_if_absent(1, 5), Ok(())),
        |cache| assert_eq!(cache.compute(1, |_| Compute::Put(5)), None),
        |cache| assert_eq!(cache.compute(1, |_| Compute::Remove), None),
        |cache| assert_eq!(cache.remove(&1), None),
    ];
    for (way, change) in ways.into_iter().enumerate() {
        let clock = ManualClock::new();
        let cache = remembering(&clock);
        assert!(cache.get_or_load(&1, || Err("down")).is_err());
        change(&cache);
        // The value leaves in a way that does not forget errors.
        clock.advance(2 * SEC);
        cache.resize(1);
        for key in 10..100 {
            cache.insert(key, 0);
        }
        assert!(!is_remembered(&cache), "{way}");

        // A change during the load counts, too.
        let failed = cache.get_or_load(&1, || {
            change(&cache);
            Err("down")
        });
        assert!(failed.is_err());
        clock.advance(2 * SEC);
        for key in 10..100 {
            cache.insert(key, 0);
        }
        assert!(!is_remembered(&cache), "{way}, during the load");
    }
}

#[test]
fn waiters_do_not_prolong_a_remembered_error() {
    let clock = ManualClock::new();
    let cache = remembering(&clock);
    let call = || {
        let cache = cache.clone();
        let load = async || {
            YieldTimes(1).await;
            Err::<u32, _>("down")
        };
        Polled::new(async move { cache.get_or_load_async(&1, load).await })
    };
    let (mut leader, mut waiter) = (call(), call());
    assert!(leader.poll().is_pending() && waiter.poll().is_pending());
    assert!(leader.poll().is_ready());
    clock.advance(99 * SEC);
    assert!(waiter.poll().is_ready());
    clock.advance(SEC);
    assert!(!is_remembered(&cache));
}

#[test]
fn bulk_loads_ask_once_for_what_is_missing() {
    let cache = cache();
    cache.insert(1, 1);
    let mut asked = Vec::new();
    let found = cache.get_many_or_load(&[3, 1, 2, 3, 200, 200], |missing| {
        asked.push(missing.to_vec());
        Ok::<_, ()>(vec![(2, 20), (3, 30), (9, 90)])
    });
    assert_eq!(found.unwrap(), [Some(30), Some(1), Some(20), Some(30), None, None]);
    assert_eq!(asked, [[3, 2, 200]]);
    assert_eq!((cache.get(&3), cache.get(&9)), (Some(30), None));
}

#[test]
fn bulk_loads_at_the_same_time_share_their_keys() {
    let (cache, calls, callers) = (cache(), AtomicU32::new(0), AtomicU32::new(0));
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                callers.fetch_add(1, Ordering::Relaxed);
                let found = cache.get_many_or_load(&[5, 6], |_| {
                    calls.fetch_add(1, Ordering::Relaxed);
                    while callers.load(Ordering::Relaxed) < 8 {
                        thread::yield_now();
                    }
                    // The other callers need a moment to begin to wait.
                    thread::sleep(Duration::from_secs(1));
                    Ok::<_, ()>(vec![(6, 60)])
                });
                assert_eq!(found, Ok(vec![None, Some(60)]));
            });
        }
    });
    assert_eq!(calls.into_inner(), 1, "waiters also learn that there is no value");
}

/// A bulk load that waited for one key was made the leader of another, and did not notice. Here the
/// loader of key 1 requests key 2, whose first load has failed.
#[test]
fn a_bulk_load_that_waits_for_one_key_blocks_no_other() {
    let cache = Cache::<u32, u32>::builder(100).share_errors(false).build().unwrap();
    let cache = &cache;
    let mut one = Polled::new(cache.get_or_load_async(&1, async || {
        YieldTimes(4).await;
        let two = cache.get_or_load_async(&2, async || Ok::<_, ()>(2)).await;
        two.map(|two| two - 1).map_err(|_| ())
    }));
    let mut two = Polled::new(cache.get_or_load_async(&2, async || {
        YieldTimes(1).await;
        Err::<u32, _>(())
    }));
    let mut both = Polled::new(async {
        let all = |keys: Vec<u32>| async {
            Ok::<_, ()>(keys.into_iter().map(|key| (key, key)).collect())
        };
        let found = cache.get_many_or_load_async(&[1, 2], all).await;
        found.map(|found| found[0].unwrap() + found[1].unwrap())
    });
    let (mut found_one, mut found_two, mut found_both) = (None, None, None);
    for _ in 0..50 {
        if found_one.is_none() && one.is_woken() {
            found_one = Some(one.poll()).filter(Poll::is_ready);
        }
        if found_two.is_none() && two.is_woken() {
            found_two = Some(two.poll()).filter(Poll::is_ready);
        }
        if found_both.is_none() && both.is_woken() {
            found_both = Some(both.poll()).filter(Poll::is_ready);
        }
    }
    assert_eq!(found_one, Some(Poll::Ready(Ok(1))));
    assert!(found_two.is_some());
    assert_eq!(found_both, Some(Poll::Ready(Ok(3))));
}

#[test]
fn bulk_loads_that_overlap_or_are_dropped_at_any_await_end() {
    async fn load(cache: &Cache<u32, u64>, keys: &[u32]) -> Vec<Option<u64>> {
        let loader = |missing: Vec<u32>| async move {
            YieldTimes(3).await;
            Ok::<_, ()>(missing.into_iter().map(|key| (key, u64::from(key) * 10)).collect())
        };
        cache.get_many_or_load_async(keys, loader).await.unwrap()
    }
    for polls in 0..8 {
        let cache = cache();
        let mut first = Polled::new(load(&cache, &[1, 2, 3]));
        let second = Polled::new(load(&cache, &[3, 4, 1]));
        let third = Polled::new(load(&cache, &[4, 2]));
        let _ = (0..polls).any(|_| first.poll().is_ready());
        drop(first);
        let found = run_all(vec![second, third]);
        assert_eq!(found[0], [Some(30), Some(40), Some(10)], "after {polls} polls");
        assert_eq!(found[1], [Some(40), Some(20)], "after {polls} polls");
    }
}

/// Callers that ask after an invalidation receive nothing that was loaded before it.
#[test]
fn nobody_receives_a_value_that_was_invalidated_before_the_call() {
    let rounds = if is_long() { 100_000 } else { 2000 };
    let cache = Cache::<u32, u64>::builder(100)
        .shards(4)
        .entry_options(|_, _| EntryOptions::new().tag("tag"))
        .build()
        .unwrap();
    let (truth, valid, done) = (AtomicU64::new(0), AtomicU64::new(0), AtomicBool::new(false));
    thread::scope(|scope| {
        for thread in 0..3 {
            let (cache, truth, valid, done) = (&cache, &truth, &valid, &done);
            scope.spawn(move || {
                let mut turn = thread;
                while !done.load(Ordering::Relaxed) {
                    turn += 1;
                    let known = valid.load(Ordering::SeqCst);
                    let load = || Ok::<_, ()>(truth.load(Ordering::SeqCst));
                    let found = if turn % 2 == 0 {
                        cache.get_or_load(&7, load)
                    } else {
                        let many = |_: &[u32]| load().map(|value| vec![(7, value)]);
                        cache.get_many_or_load(&[7], many).map(|found| found[0].unwrap())
                    };
                    let found = found.unwrap();
                    assert!(found >= known, "{found} after {known}");
                }
            });
        }
        for round in 1..=rounds {
            truth.store(round, Ordering::SeqCst);
            match round % 5 {
                0 => cache.invalidate_all(),
                1 => cache.clear(),
                2 => drop(cache.remove(&7)),
                3 => drop(cache.invalidate_if(|key, _| *key == 7)),
                _ => drop(cache.invalidate_tag("tag")),
            }
            valid.store(round, Ordering::SeqCst);
            if round % 16 == 0 {
                thread::yield_now();
            }
        }
        done.store(true, Ordering::Relaxed);
    });
}

/// The slower of two leaders did not know that the load was over, and stored what it had read long ago.
#[test]
fn a_task_whose_load_was_taken_over_stores_nothing_outdated() {
    type Change = fn(&Cache<u32, u64>);
    let ways: [(Change, Option<u64>); 3] = [
        (|cache| assert_eq!(cache.remove(&1), Some(2)), None),
        (Cache::invalidate_all, None),
        (|cache| assert_eq!(cache.insert(1, 5), Inserted::Replaced(2)), Some(5)),
    ];
    for (change, current) in ways {
        let cache = cache();
        let slow = async || {
            YieldTimes(1).await;
            Ok::<_, ()>(1)
        };
        let mut task = Polled::new(cache.get_or_load_async(&1, slow));
        assert!(task.poll().is_pending());
        assert_eq!(cache.get_or_load(&1, || Ok::<_, ()>(2)), Ok(2), "threads wait for no task");
        change(&cache);
        assert_eq!(task.poll(), Poll::Ready(Ok(current.unwrap_or(1))));
        assert_eq!(cache.get(&1), current);
    }
}

/// The leader from which a thread had taken over ended its load, whose value was then not stored.
#[test]
fn a_former_leader_that_finds_nothing_ends_no_load() {
    let cache = cache();
    let nothing = async |_| {
        YieldTimes(1).await;
        Ok::<_, ()>(Vec::new())
    };
    let mut task = Polled::new(cache.get_many_or_load_async(&[1], nothing));
    let mut waiter = Polled::new(cache.get_or_load_async(&1, async || Ok::<_, ()>(3)));
    assert!(task.poll().is_pending() && waiter.poll().is_pending());
    let found = cache.get_or_load(&1, || {
        assert_eq!(task.poll(), Poll::Ready(Ok(vec![None])));
        Ok::<_, ()>(2)
    });
    assert_eq!((found, waiter.poll(), cache.get(&1)), (Ok(2), Poll::Ready(Ok(2)), Some(2)));
}

/// A second invalidation made the cache forget who had asked after the first.
#[test]
fn a_removal_does_not_hide_an_earlier_invalidation_by_tag() {
    let tagged = |_: &u32, _: &u64| EntryOptions::new().tag("shop");
    let cache = Cache::<u32, u64>::builder(100).entry_options(tagged).build().unwrap();
    let load = |value| {
        let loader = async move || {
            YieldTimes(1).await;
            Ok::<_, ()>(value)
        };
        let cache = &cache;
        Polled::new(async move { cache.get_or_load_async(&1, loader).await })
    };
    let (mut before, mut after) = (load(1), load(2));
    assert!(before.poll().is_pending());
    cache.invalidate_tag("shop");
    assert!(after.poll().is_pending());
    cache.remove(&1);
    assert_eq!(run_all(vec![before, after]), [Ok(1), Ok(2)]);
}

/// A thread that had not woken up yet still counted as waiting for the thread that had woken it.
#[test]
fn threads_that_do_not_wait_in_a_circle_get_no_error() {
    let rounds = if is_long() { 50_000 } else { 3000 };
    for _ in 0..rounds {
        let (cache, began) = (cache(), Barrier::new(2));
        thread::scope(|scope| {
            scope.spawn(|| {
                let page = cache.get_or_load(&1, || {
                    began.wait();
                    cache.get_or_load(&2, || Ok::<_, LoadError<()>>(2)).map_err(|_| ())
                });
                assert_eq!(page, Ok(2));
            });
            let user = cache.get_or_load(&2, || {
                began.wait();
                thread::sleep(Duration::from_micros(50));
                Ok::<_, LoadError<()>>(2)
            });
            assert_eq!(user, Ok(2));
            assert_eq!(cache.get_or_load(&1, || Ok::<_, ()>(2)), Ok(2));
        });
    }
}

/// Only one waiter checks whether a woken leader is polled. If it left, nobody did.
#[test]
fn waiters_that_leave_or_are_not_polled_keep_nobody_waiting() {
    for leaves in [true, false] {
        let cache = cache();
        let task = Mutex::new(None);
        let sleep = || {
            poll_fn(|context| {
                *task.lock().unwrap() = Some(context.waker().clone());
                Poll::<Result<u64, ()>>::Pending
            })
        };
        let mut held = Polled::new(cache.get_or_load_async(&1, sleep));
        assert!(held.poll().is_pending());
        let wait = |value| {
            let cache = &cache;
            Polled::new(
                async move { cache.get_or_load_async(&1, async || Ok::<_, ()>(value)).await },
            )
        };
        let (mut first, mut last) = (wait(2), wait(3));
        assert!(first.poll().is_pending() && last.poll().is_pending());
        task.lock().unwrap().take().unwrap().wake();
        let last = if leaves { None } else { Some(last) };
        assert_eq!(run_all(vec![first]), [Ok(2)]);
        drop((held, last));
    }
}

/// Each repetition of a key that has no value was loaded again.
#[test]
fn a_bulk_load_learns_once_that_there_is_no_value() {
    let (cache, calls) = (cache(), AtomicU32::new(0));
    let load = |keys: &'static [u32]| {
        let (cache, calls) = (&cache, &calls);
        Polled::new(async move {
            let loader = async |_| {
                calls.fetch_add(1, Ordering::Relaxed);
                YieldTimes(1).await;
                Ok::<_, ()>(Vec::new())
            };
            cache.get_many_or_load_async(keys, loader).await
        })
    };
    let (mut first, mut second) = (load(&[1]), load(&[1, 1]));
    assert!(first.poll().is_pending() && second.poll().is_pending());
    assert_eq!(run_all(vec![first, second]), [Ok(vec![None]), Ok(vec![None, None])]);
    assert_eq!(calls.load(Ordering::Relaxed), 1);
    // The same for a load that was taken over.
    let (mut first, mut second) = (load(&[1]), load(&[1, 1]));
    assert!(first.poll().is_pending() && second.poll().is_pending());
    drop(first);
    assert!(second.poll().is_pending());
    assert_eq!(run_all(vec![second]), [Ok(vec![None, None])]);
    assert_eq!(calls.into_inner(), 3);
}
