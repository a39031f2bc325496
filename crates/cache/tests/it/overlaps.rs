//! Overlapping loads of the same key, and loads whose callers are on different runtimes.

use std::time::Duration;

use tokio::runtime::Builder;
use voussoir_cache::{Cache, Clock, LoadError, ManualClock};

use crate::support::{SEC, run_all, started};

type Row = Option<&'static str>;

/// Requests key 1 with a loader that returns `result` after `time`.
async fn get(
    cache: &Cache<u32, Row>,
    clock: &ManualClock,
    time: Duration,
    result: Result<Row, &'static str>,
) -> Result<Row, LoadError<&'static str>> {
    let clock = Clock::from(clock);
    let load = move |_| async move {
        clock.sleep(time).await;
        result
    };
    cache.get_or_load_async(&1, load).await
}

#[test]
fn of_two_overlapping_loads_the_later_one_is_cached_unless_it_fails() {
    for (result, expected) in [(Ok(None), None), (Err("down"), Some("Ada"))] {
        for is_overtaken in [false, true] {
            let clock = ManualClock::new();
            let cache = Cache::builder(10).ttl(60 * SEC).clock(&clock).build().unwrap();
            let [first, early] =
                [(); 2].map(|()| started(get(&cache, &clock, SEC, Ok(Some("Ada")))));
            drop(first);
            let late = started(get(&cache, &clock, SEC, result));

            clock.advance(SEC);
            run_all(if is_overtaken { vec![late, early] } else { vec![early, late] });
            clock.advance(59 * SEC);
            assert_eq!(cache.get_or_insert_with(&1, |_| Some("loaded again")), expected);
        }
    }
}

#[test]
fn callers_waiting_for_a_hung_load_get_the_value_of_a_later_load() {
    let clock = ManualClock::new();
    let cache = Cache::new(10);
    let [first, early] = [(); 2].map(|()| started(get(&cache, &clock, 3600 * SEC, Ok(None))));
    drop(first);

    let late = started(get(&cache, &clock, SEC, Ok(Some("Ada"))));
    clock.advance(SEC);
    assert_eq!(run_all(vec![early, late]), vec![Ok(Some("Ada")); 2]);
}

#[test]
fn waiters_on_an_idle_or_dropped_runtime_do_not_block_another_callers_load() {
    for is_kept in [true, false] {
        let cache = Cache::new(10);
        let clock = ManualClock::new();
        let first = started(get(&cache, &clock, SEC, Ok(Some("Ada"))));

        let runtime = Builder::new_current_thread().build().unwrap();
        for _ in 0..100 {
            runtime.block_on(async { drop(started(get(&cache, &clock, SEC, Ok(None)))) });
        }

        let _idle = is_kept.then_some(runtime);
        clock.advance(SEC);
        assert_eq!(run_all(vec![first]), [Ok(Some("Ada"))]);
    }
}

#[test]
fn waiters_load_again_if_the_loading_callers_runtime_is_dropped() {
    let cache = Cache::new(10);
    let clock = ManualClock::new();
    let runtime = Builder::new_current_thread().build().unwrap();
    let first = {
        let _context = runtime.enter();
        started(get(&cache, &clock, SEC, Ok(None)))
    };

    let others = (0..100).map(|_| started(get(&cache, &clock, Duration::ZERO, Ok(None)))).collect();
    drop((first, runtime));
    clock.advance(SEC);
    assert_eq!(run_all(others), vec![Ok(None); 100]);
}
