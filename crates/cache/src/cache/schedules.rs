//! Loads under many random schedules of shuttle. A deadlock fails the model. A failure prints its
//! schedule, which `shuttle::replay` repeats.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::convert::Infallible;
use core::future::{Future, poll_fn};
use core::panic::AssertUnwindSafe;
use core::pin::pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::panic::{catch_unwind, resume_unwind};

use shuttle::future::block_on;
use shuttle::rand::{Rng, thread_rng};
use shuttle::sync::atomic::{AtomicU32, Ordering::SeqCst};
use shuttle::thread;
use voussoir_core::ManualClock;

use super::Cache;
use crate::load::{LoadError, prepare};
use crate::{Compute, RandomState};

/// How many schedules are random, and how many have few preemptions, which reveal most races.
const SCHEDULES: usize = 10_000;

const SEC: Duration = Duration::from_secs(1);

fn check(model: fn()) {
    let model = move || {
        prepare();
        model();
    };
    shuttle::check_random(model, SCHEDULES);
    shuttle::check_pct(model, SCHEDULES, 3);
}

fn cache() -> Cache<u32, u32> {
    Cache::builder(8).shards(1).build().unwrap()
}

fn has_no_loads<S, C>(cache: &Cache<u32, u32, S, C>) -> bool {
    cache.shared.shards.iter().all(|shard| shard.lock().loads.is_empty())
}

fn one_of<T: Copy>(ways: &[T]) -> T {
    ways[thread_rng().gen_range(0..ways.len())]
}

/// Counts loads, and panics if two are under way at once.
#[derive(Default)]
struct Loads {
    all: AtomicU32,
    now: AtomicU32,
}

struct Running<'a>(&'a Loads);

impl Loads {
    fn begin(&self) -> Running<'_> {
        self.all.fetch_add(1, SeqCst);
        assert_eq!(self.now.fetch_add(1, SeqCst), 0, "two loads at once");
        thread::yield_now();
        Running(self)
    }

    fn count(&self) -> u32 {
        self.all.load(SeqCst)
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.now.fetch_sub(1, SeqCst);
    }
}

/// Is pending this many times, and wakes itself each time.
async fn pending(mut times: u32) {
    poll_fn(|context| {
        if times == 0 {
            return Poll::Ready(());
        }
        times -= 1;
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// Polls a future a few times and drops it.
fn poll_and_drop<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    for _ in 0..thread_rng().gen_range(0..4) {
        if let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return Some(value);
        }
        thread::yield_now();
    }
    None
}

#[test]
fn callers_of_one_key_make_one_load() {
    for is_async in [false, true] {
        let model = if is_async { tasks } else { threads };
        check(model);
    }
    fn threads() {
        let (cache, loads) = (cache(), Loads::default());
        let load = || {
            let _running = loads.begin();
            Ok::<_, Infallible>(7)
        };
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| assert_eq!(cache.get_or_load(&1, load), Ok(7)));
            }
        });
        assert_eq!(loads.count(), 1);
        assert!(has_no_loads(&cache));
    }
    fn tasks() {
        let (cache, loads) = (cache(), Loads::default());
        let load = || async {
            let _running = loads.begin();
            pending(1).await;
            Ok::<_, Infallible>(7)
        };
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    assert_eq!(block_on(cache.get_or_load_async(&1, load)), Ok(7));
                });
            }
        });
        assert_eq!(loads.count(), 1);
        assert!(has_no_loads(&cache));
    }
}

#[test]
fn an_error_reaches_exactly_the_callers_that_waited_for_it() {
    check(|| {
        let (cache, loads) = (cache(), Loads::default());
        let load = || {
            let _running = loads.begin();
            Err::<u32, _>(loads.count())
        };
        let mut errors: Vec<u32> = thread::scope(|scope| {
            let call = || *cache.get_or_load(&1, load).unwrap_err().loader_error().unwrap();
            let callers = [(); 3].map(|()| scope.spawn(call));
            callers.into_iter().map(|caller| caller.join().unwrap()).collect()
        });
        errors.sort_unstable();
        errors.dedup();
        assert_eq!(errors, (1..=loads.count()).collect::<Vec<_>>());
        assert!(has_no_loads(&cache) && cache.is_empty());
    });
}

/// A leader that panics, a future that is dropped, and a caller that times out: the last caller gets its
/// value.
#[test]
fn callers_that_give_up_leave_nobody_behind() {
    check(|| {
        let cache = cache();
        let load = || Ok::<_, Infallible>(7);
        let patient = thread::scope(|scope| {
            scope.spawn(|| {
                let panics = || -> Result<u32, Infallible> { resume_unwind(Box::new("planned")) };
                let found = catch_unwind(AssertUnwindSafe(|| cache.get_or_load(&1, panics)));
                assert!(found.map_or(true, |found| found == Ok(7)));
            });
            scope.spawn(|| {
                let at_most = Duration::from_nanos(thread_rng().gen_range(0..4));
                let found = cache.get_or_load_within(&1, at_most, load);
                assert!(matches!(found, Ok(7) | Err(LoadError::TimedOut)), "{found:?}");
            });
            scope.spawn(|| {
                let load = || async {
                    pending(2).await;
                    Ok::<_, Infallible>(7)
                };
                let found = poll_and_drop(cache.get_or_load_async(&1, load));
                assert!(found.is_none_or(|found| found == Ok(7)));
            });
            scope.spawn(|| cache.get_or_load(&1, load)).join().unwrap()
        });
        assert_eq!((patient, cache.get(&1)), (Ok(7), Some(7)));
        assert!(has_no_loads(&cache));
    });
}

/// Loads each key on a thread whose loader requests the next key. Returns the number of errors.
fn circle(keys: u32) -> u32 {
    let (cache, errors) = (cache(), AtomicU32::new(0));
    thread::scope(|scope| {
        let (cache, errors) = (&cache, &errors);
        for key in 0..keys {
            let next = move || match cache.get_or_load(&((key + 1) % keys), || Ok::<_, ()>(0)) {
                Err(LoadError::Recursive) => {
                    errors.fetch_add(1, SeqCst);
                    Ok::<_, Infallible>(9)
                }
                other => Ok(other.unwrap() + 1),
            };
            scope.spawn(move || assert!(cache.get_or_load(&key, next).is_ok()));
        }
        // Waits for the circle without being part of it.
        scope.spawn(|| assert!(cache.get_or_load(&0, || Ok::<_, ()>(0)).is_ok()));
    });
    assert!(has_no_loads(&cache));
    errors.load(SeqCst)
}

/// In how many schedules the circle was closed. A model that never closes it proves nothing.
static CLOSED: [core::sync::atomic::AtomicU32; 4] =
    [const { core::sync::atomic::AtomicU32::new(0) }; 4];

#[test]
fn only_the_thread_that_would_close_a_circle_gets_an_error() {
    fn model<const KEYS: u32>() {
        let errors = circle(KEYS);
        assert!(errors <= 1);
        CLOSED[KEYS as usize].fetch_add(errors, SeqCst);
    }
    check(model::<1>);
    check(model::<2>);
    check(model::<3>);
    assert!(CLOSED[1..].iter().all(|closed| closed.load(SeqCst) > 0), "{CLOSED:?}");
}

#[test]
fn bulk_loads_that_overlap_load_each_key_once() {
    check(|| {
        let (cache, loads) = (cache(), [(); 3].map(|()| AtomicU32::new(0)));
        let load = |keys: &[u32]| {
            let one = |&key: &u32| {
                loads[key as usize].fetch_add(1, SeqCst);
                (key, key + 10)
            };
            Ok::<_, Infallible>(keys.iter().map(one).collect())
        };
        thread::scope(|scope| {
            for keys in [[0, 1, 2], [2, 1, 0]] {
                let (cache, load) = (&cache, &load);
                scope.spawn(move || {
                    let found = cache.get_many_or_load(&keys, load).unwrap();
                    assert_eq!(found, keys.map(|key| Some(key + 10)));
                });
            }
            scope.spawn(|| {
                let load = || Ok::<_, Infallible>(load(&[1]).unwrap()[0].1);
                assert_eq!(cache.get_or_load(&1, load), Ok(11));
            });
        });
        assert_eq!(loads.map(AtomicU32::into_inner), [1; 3]);
        assert!(has_no_loads(&cache));
    });
}

type Change = fn(&Cache<u32, u32>);

const INSERTIONS: [Change; 3] = [
    |cache| {
        cache.insert(1, 2);
    },
    |cache| {
        cache.compute(1, |_| Compute::Put(2));
    },
    |cache| {
        while cache.insert_if_absent(1, 2).is_err() {
            cache.remove(&1);
        }
    },
];

const INVALIDATIONS: [Change; 5] = [
    |cache| {
        cache.remove(&1);
    },
    |cache| {
        cache.compute(1, |_| Compute::Remove);
    },
    |cache| {
        cache.invalidate_if(|key, _| *key == 1);
    },
    Cache::clear,
    Cache::invalidate_all,
];

#[test]
fn an_insertion_wins_over_every_load() {
    check(|| {
        let cache = cache();
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    let found = cache.get_or_load(&1, || {
                        thread::yield_now();
                        Ok::<_, Infallible>(1)
                    });
                    assert!(matches!(found, Ok(1 | 2)), "{found:?}");
                });
            }
            scope.spawn(|| {
                one_of(&INSERTIONS)(&cache);
                let found = cache.get_or_load(&1, || -> Result<u32, ()> { panic!("it is stored") });
                assert_eq!(found, Ok(2));
            });
        });
        assert_eq!(cache.get(&1), Some(2));
        assert!(has_no_loads(&cache));
    });
}

/// A caller that asks after an invalidation gets the new value, and no older one stays in the cache.
#[test]
fn an_invalidation_leaves_no_older_value() {
    check(|| {
        let (cache, truth) = (cache(), AtomicU32::new(1));
        let load = || {
            let value = truth.load(SeqCst);
            thread::yield_now();
            Ok::<_, Infallible>(value)
        };
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| assert!(matches!(cache.get_or_load(&1, load), Ok(1 | 2))));
            }
            scope.spawn(|| {
                truth.store(2, SeqCst);
                one_of(&INVALIDATIONS)(&cache);
                assert_eq!(cache.get_or_load(&1, load), Ok(2));
            });
        });
        assert_eq!(cache.get(&1), Some(2));
        assert!(has_no_loads(&cache));
    });
}

type Timed = Cache<u32, u32, RandomState, ManualClock>;

#[test]
fn a_change_forgets_the_error_of_every_earlier_load() {
    check(|| {
        let builder = Cache::<u32, u32>::builder(8).shards(1).clock(ManualClock::new());
        let cache: Timed = builder.negative_ttl(SEC).build().unwrap();
        let truth = AtomicU32::new(0);
        let load = || match truth.load(SeqCst) {
            0 => Err("not yet"),
            value => Ok(value),
        };
        thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| drop(cache.get_or_load(&1, load)));
            }
            scope.spawn(|| {
                truth.store(2, SeqCst);
                if one_of(&[true, false]) {
                    cache.insert(1, 2);
                } else {
                    cache.remove(&1);
                }
                assert_eq!(cache.get_or_load(&1, load), Ok(2));
            });
        });
        assert!(has_no_loads(&cache));
    });
}

#[test]
fn a_stale_value_is_reloaded_once_and_served_meanwhile() {
    check(|| {
        let clock = ManualClock::new();
        let builder = Cache::<u32, u32>::builder(8).shards(1).clock(clock.clone());
        let cache: Timed = builder.ttl(SEC).stale_while_revalidate(10 * SEC).build().unwrap();
        cache.insert(1, 1);
        clock.advance(2 * SEC);
        let loads = Loads::default();
        let load = || {
            let _running = loads.begin();
            Ok::<_, Infallible>(2)
        };
        thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| assert!(matches!(cache.get_or_load(&1, load), Ok(1 | 2))));
            }
        });
        assert_eq!((loads.count(), cache.get(&1)), (1, Some(2)));
        assert!(has_no_loads(&cache));
    });
}
