//! With many threads, readers see consistent states, and no change is lost.

use std::collections::BTreeMap;
use std::sync::Barrier;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use test_support::size;
use voussoir_trie::{Index, Suggester};

/// Returns an index of 500 strings that all have the given weight.
fn version(weight: u64) -> Index {
    Index::build((0..500).map(|at| (format!("string {at:03}"), weight))).unwrap()
}

#[test]
fn readers_never_see_a_mixture_of_two_indexes() {
    let suggest = Suggester::new(version(0));
    let done = AtomicBool::new(false);

    thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut last = 0;
                while !done.load(Ordering::Relaxed) {
                    let reader = suggest.reader();
                    let weights: Vec<u64> =
                        reader.complete("string").map(|hit| hit.weight()).collect();
                    assert_eq!(weights.len(), 500);
                    assert!(weights.iter().all(|&weight| weight == weights[0]), "{weights:?}");
                    assert!(weights[0] >= last, "an index came back");
                    last = weights[0];
                }
            });
        }

        for round in 1..=size(200, 5_000) {
            suggest.swap(version(round), suggest.checkpoint()).unwrap();
        }
        done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn no_change_is_lost_while_compacted_indexes_are_swapped_in() {
    let suggest = Suggester::new(version(1));
    let writing = size(2_000, 50_000);
    let done = AtomicBool::new(false);
    let begin = Barrier::new(3);

    let mine = thread::scope(|scope| {
        let writers: Vec<_> = (0..2)
            .map(|writer| {
                let suggest = &suggest;
                let begin = &begin;
                scope.spawn(move || {
                    begin.wait();
                    let mut mine = BTreeMap::new();
                    for at in 0..writing {
                        let text = format!("string {:03}{}", at * 7 % 600, ["", " b"][writer]);
                        if at % 5 == 0 {
                            suggest.remove(&text).unwrap();
                            mine.insert(text, None);
                        } else {
                            suggest.upsert(&text, at).unwrap();
                            let reader = suggest.reader();
                            let seen = reader.get(&text).map(|hit| hit.weight());
                            assert_eq!(seen, Some(at), "the next reader sees it");
                            mine.insert(text, Some(at));
                        }
                    }
                    mine
                })
            })
            .collect();

        let compactor = scope.spawn(|| {
            begin.wait();
            // Check `done` at the end of the loop, so that this thread compacts at least once,
            // however late it starts.
            loop {
                let (index, checkpoint) = suggest.compact().unwrap();
                suggest.swap(index, checkpoint).unwrap();
                if done.load(Ordering::Relaxed) {
                    break;
                }
            }
        });

        let mine: Vec<_> = writers.into_iter().map(|writer| writer.join().unwrap()).collect();
        done.store(true, Ordering::Relaxed);
        compactor.join().unwrap();
        mine
    });

    let reader = suggest.reader();
    for (text, weight) in mine.into_iter().flatten() {
        assert_eq!(reader.get(&text).map(|hit| hit.weight()), weight, "{text}");
    }
}

#[test]
fn concurrent_increase_and_update_calls_do_not_lose_any_weight_change() {
    let suggest = Suggester::new(version(0));
    let each = size(2_000, 50_000);

    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for at in 0..each {
                    suggest.increase(&format!("string {:03}", at % 3), 1).unwrap();
                    suggest.update("string 000", |weight| weight.map(|weight| weight + 1)).unwrap();
                }
            });
        }
    });

    let total: u64 = suggest.reader().complete("string").map(|hit| hit.weight()).sum();
    assert_eq!(total, 8 * each);
}

#[test]
fn the_update_closure_runs_without_a_lock_and_reruns_after_a_conflicting_change() {
    let suggest = Suggester::new(Index::build([("a", 1)]).unwrap());
    let mut seen = Vec::new();

    let updated = suggest.update("a", |weight| {
        if seen.is_empty() {
            suggest.increase("a", 4).unwrap();
        }
        seen.extend(weight);
        weight.map(|weight| weight * 2)
    });

    assert_eq!((updated, seen), (Ok(Some(10)), vec![1, 5]));
}
