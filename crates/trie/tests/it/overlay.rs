//! Compares a suggester's readers with a `BTreeMap`. The test makes enough changes to split nodes
//! in the overlay, which is the tree that holds the changes since the last compaction.

use std::collections::BTreeMap;

use proptest::prelude::*;
use test_support::cases;
use voussoir_trie::{Index, MAX_LEN, Suggester, SuggesterReader};

type Map = BTreeMap<String, u64>;

/// Asserts that the reader's length, lookups, and completions all match `map`.
fn check(reader: &SuggesterReader, map: &Map) {
    assert_eq!(reader.len(), map.len());
    for (text, weight) in map {
        assert_eq!(reader.get(text).map(|hit| hit.weight()), Some(*weight));
    }

    for query in ["", "a", "b", "ab", "ba7"] {
        let found: Vec<_> = reader.complete(query).map(|hit| (hit.key(), hit.weight())).collect();
        let mut expected: Vec<_> = map
            .iter()
            .filter(|(text, _)| text.starts_with(query))
            .map(|(text, weight)| (text.clone(), *weight))
            .collect();
        expected.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        assert_eq!(found, expected, "{query}");
    }
}

/// Returns the key for a number. If `long` is set, some keys are long enough to fill a leaf on
/// their own.
fn key(number: u32, long: bool) -> String {
    let text = format!("{}{number}", ["", "a", "ab", "b", "ba"][number as usize % 5]);
    if long && number.is_multiple_of(17) { text + &"x".repeat(MAX_LEN / 2) } else { text }
}

#[derive(Clone, Debug)]
enum Run {
    /// Adds a series of keys, given by the first number, the count, and the step.
    Put(u32, u32, u32),
    /// Removes a series of keys, given in the same way as for `Put`.
    Remove(u32, u32, u32),
    /// Creates a `SuggesterReader`, which is a snapshot and must not see any later changes.
    Read,
}

fn runs() -> impl Strategy<Value = Vec<Run>> {
    let numbers = || (0..2000_u32, 1..400_u32, 1..50_u32);
    let run = prop_oneof![
        3 => numbers().prop_map(|(first, count, step)| Run::Put(first, count, step)),
        3 => numbers().prop_map(|(first, count, step)| Run::Remove(first, count, step)),
        1 => Just(Run::Read),
    ];
    prop::collection::vec(run, 1..20)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases(60, 3_000)))]

    #[test]
    fn each_reader_matches_a_btreemap_snapshot_taken_at_the_same_time(runs in runs(), long in any::<bool>()) {
        let suggest = Suggester::new(Index::builder().build().unwrap());
        let mut map = Map::new();
        let mut readers = Vec::new();

        for run in runs {
            match run {
                Run::Put(first, count, step) => {
                    for number in (first..).step_by(step as usize).take(count as usize) {
                        let weight = u64::from(number * 7 % 13);
                        suggest.upsert(&key(number, long), weight).unwrap();
                        map.insert(key(number, long), weight);
                    }
                }
                Run::Remove(first, count, step) => {
                    for number in (first..).step_by(step as usize).take(count as usize) {
                        let was = map.remove(&key(number, long));
                        prop_assert_eq!(suggest.remove(&key(number, long)).unwrap(), was.is_some());
                    }
                }
                Run::Read => readers.push((suggest.reader(), map.clone())),
            }
        }

        check(&suggest.reader(), &map);
        let built = Index::build(map).unwrap();
        let (compacted, _) = suggest.compact().unwrap();
        prop_assert_eq!(compacted.as_bytes(), built.as_bytes());

        for (reader, map) in &readers {
            check(reader, map);
        }
    }
}
