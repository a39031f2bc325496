//! Checks that the time to find the first hits grows much more slowly than the size of the index,
//! even if many strings have the same weight.

use std::time::{Duration, Instant};

use voussoir_trie::{Fuzzy, Index, Suggester, SuggesterReader};

fn products(count: u64, weights: u64) -> SuggesterReader {
    let mut builder = Index::builder().terms(true);
    for number in 0..count {
        builder.add(&format!("product {number}"), 20 + number % weights).unwrap();
    }
    let suggester = Suggester::new(builder.build().unwrap());
    suggester.clone().upsert("product 7", 19).unwrap();
    suggester.reader()
}

#[test]
fn queries_on_a_100_times_larger_index_take_less_than_10_times_as_long() {
    const RECENT: &[(&str, u32)] = &[("product 299", 500), ("something else", 500)];
    let queries: [fn(&SuggesterReader) -> usize; 5] = [
        |reader| reader.complete("").take(30).count(),
        |reader| reader.complete("porduct").fuzzy(Fuzzy::auto()).take(30).count(),
        |reader| reader.complete("").boost(&[]).take(30).count(),
        |reader| reader.complete("pro").boost(RECENT).take(30).count(),
        |reader| reader.search("pro").boost(RECENT).take(30).count(),
    ];

    for weights in [1, 40] {
        let few = products(300, weights);
        let many = products(30_000, weights);
        assert_eq!(many.complete("").boost(RECENT).next().unwrap().key(), "product 299");

        for (number, query) in queries.iter().enumerate() {
            let [few, many] =
                [&few, &many].map(|reader| shortest(|| assert_eq!(query(reader), 30)));
            assert!(many < few * 10, "query {number}: {few:?} and {many:?}");
        }
    }
}

/// Returns the shortest time of 20 runs. That filters out noise, because other processes can only
/// make a run slower.
fn shortest(work: impl Fn()) -> Duration {
    let time = |_| {
        let start = Instant::now();
        work();
        start.elapsed()
    };
    (0..20).map(time).min().unwrap()
}
