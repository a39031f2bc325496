//! Memory: what `memory_bytes` reports, and what building an index needs.

use std::sync::Arc;

use allocation_counter::measure;
use voussoir_trie::{Index, Suggester};

use crate::claims::many;

/// Asserts that `reported` is within 2% of what the allocator counted.
fn assert_near(reported: usize, counted: i64) {
    let ratio = reported as f64 / counted as f64;
    assert!((ratio - 1.0).abs() < 0.02, "{reported} of {counted}");
}

#[test]
fn an_index_reports_about_as_much_memory_as_it_allocates() {
    let strings = many(50_000);
    let mut index = None;
    let counted = measure(|| index = Some(Index::build(strings.clone()).unwrap()));
    assert_near(index.unwrap().memory_bytes(), counted.bytes_current);
}

#[test]
fn cached_completions_are_reported_and_add_at_most_a_fifth() {
    // A common beginning makes a small index with long strings. The longest fill the cache early.
    for beginning in [0, 45, 100, 600].map(|len| "x".repeat(len)) {
        let strings = many(50_000).into_iter();
        let index = Index::build(strings.map(|(text, weight)| (beginning.clone() + &text, weight)));
        let index = index.unwrap();
        let before = index.memory_bytes();

        let counted = measure(|| {
            for number in 0..0x1000 {
                index.complete(&format!("{beginning}{number:x}")).next();
            }
        });

        let added = index.memory_bytes() - before;
        assert_eq!(Ok(added), counted.bytes_current.try_into());
        assert!((1..=before / 5).contains(&added), "{added} on top of {before}");
    }
}

#[test]
fn long_completions_are_cached_too() {
    let strings = many(5_000).into_iter().map(|(text, weight)| (text + &"-".repeat(300), weight));
    let index = Index::build(strings).unwrap();
    let before = index.memory_bytes();
    let allocations = || measure(|| drop(index.complete("a").next().unwrap().key())).count_total;

    // Decoding such a string has to grow its buffer, whereas a cached one is only copied.
    (0..200).for_each(|_| _ = allocations());
    assert_eq!(allocations(), 1);
    assert!(index.memory_bytes() > before + 10 * 300);
}

#[test]
fn an_index_that_serves_one_request_allocates_no_cache() {
    let bytes: Arc<[u8]> = Index::build(many(100_000)).unwrap().as_bytes().into();
    let shared = Index::from_bytes(Arc::clone(&bytes)).unwrap();
    let request = |index: &Index<Arc<[u8]>>| assert_eq!(index.complete("a").take(10).count(), 10);

    let cloned = measure(|| request(&shared.clone()));
    let opened = measure(|| request(&Index::from_bytes(Arc::clone(&bytes)).unwrap()));
    assert_eq!([cloned.bytes_total, opened.bytes_total], [0, 0]);

    (0..200).for_each(|_| request(&shared));
    assert!(shared.memory_bytes() > bytes.len(), "nothing was cached");
    assert_eq!(measure(|| request(&shared.clone())).bytes_total, 0);
}

#[test]
fn a_suggesters_reported_memory_includes_upserts_and_removals() {
    for count in [10, 1_000, 30_000] {
        let strings = many(count);
        let suggest = Suggester::new(Index::builder().build().unwrap());
        let empty = suggest.reader().memory_bytes();

        let counted = measure(|| {
            for (text, weight) in &strings {
                suggest.upsert(text, *weight).unwrap();
            }
            for (text, _) in strings.iter().step_by(7) {
                suggest.remove(text).unwrap();
            }
        });

        assert_near(suggest.reader().memory_bytes() - empty, counted.bytes_current);
    }
}

#[test]
fn a_suggester_reports_about_as_much_memory_as_it_allocates() {
    let strings = many(20_000);
    let mut kept = None;
    let counted = measure(|| {
        let suggest = Suggester::new(Index::build(strings.clone()).unwrap());
        for (text, weight) in strings.iter().step_by(3) {
            suggest.upsert(text, weight + 1).unwrap();
        }
        kept = Some(suggest);
    });

    assert_near(kept.unwrap().reader().memory_bytes(), counted.bytes_current);
}

#[test]
fn removing_absent_strings_uses_memory_only_during_a_checkpoint_and_once_per_string() {
    let strings = many(5_000);
    let suggest = Suggester::new(Index::build([("a", 1)]).unwrap());
    let remove_all = || strings.iter().for_each(|(text, _)| drop(suggest.remove(text)));
    // Make one change before measuring, because a thread's first change can allocate a per-thread
    // slot for reading the state.
    suggest.remove("b").unwrap();
    assert_eq!(measure(remove_all).bytes_current, 0);

    let checkpoint = suggest.checkpoint();
    let recorded = measure(remove_all).bytes_current;
    let documented: usize = strings.iter().map(|(text, _)| text.len() + 120).sum();
    assert!((1..=documented).contains(&recorded.try_into().unwrap()), "{recorded}");
    assert_eq!(measure(remove_all).bytes_current, 0);

    assert_eq!(measure(|| drop(checkpoint)).bytes_current, -recorded);
}

#[test]
fn building_an_index_needs_at_most_the_documented_memory() {
    for count in [33_000, 50_000, 65_000] {
        // The documentation allows 50 bytes per string, plus 100 per word with `terms`. Each string
        // here is one word.
        for (terms, per_string) in [(false, 50), (true, 150)] {
            let strings = many(count);
            let text: usize = strings.iter().map(|(text, _)| text.len()).sum();
            let mut index = None;

            let counted = measure(|| {
                let mut builder = Index::builder().terms(terms);
                for (text, weight) in &strings {
                    builder.add(text, *weight).unwrap();
                }
                index = Some(builder.build().unwrap());
            });

            let documented = 2 * text + per_string * count + 2 * index.unwrap().memory_bytes();
            let needed = counted.bytes_max as usize;
            assert!(needed <= documented, "{needed} of {documented}, {count}, terms: {terms}");
        }
    }
}
