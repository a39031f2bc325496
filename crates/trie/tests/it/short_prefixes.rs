//! A large index caches the best completions of short prefixes, which must not change any result.

use std::cmp::Reverse;

use voussoir_trie::{Fold, Fuzzy, Hit, Index, SearchBox, Suggester};

use crate::claims::many;

/// A hit's weight, key, displayed form, and payload, in the order of the results.
type Row = (Reverse<u64>, String, String, u64);

const PREFIXES: [&str; 9] = ["", "1", "1e", "a", "b", "c", "d", "e", "e4"];

/// Returns strings with many equal weights, best first. Some of them differ from their keys. Those
/// with `b` are long, and those with `c` and `d` so long that not all of them fit into the cache.
fn rows(fold: Fold) -> Vec<Row> {
    let row = |(number, (text, weight)): (u64, (String, u64))| {
        let text = match text.as_bytes()[0] {
            b'b' => text + &"-".repeat(60),
            b'c' => text + &"-".repeat(260),
            b'd' if number % 16 == 0 => text + &"É".repeat(240),
            _ if number % 2 == 0 => text.replace('e', "É"),
            _ => text,
        };
        let text = format!("{text} {number}");
        (Reverse(weight % 300), fold.fold(&text), text, number)
    };

    let mut rows: Vec<Row> = (0..).zip(many(8_000)).map(row).collect();
    rows.sort();
    rows
}

fn index_of(fold: Fold, rows: &[Row]) -> Index {
    let mut builder = Index::builder().fold(fold);
    for (Reverse(weight), _, text, payload) in rows {
        builder.add_with_payload(text, *weight, *payload).unwrap();
    }
    builder.build().unwrap()
}

fn found<'a>(hits: impl Iterator<Item = Hit<'a>>) -> Vec<Row> {
    let row = |hit: Hit<'_>| (Reverse(hit.weight()), hit.key(), hit.display(), hit.payload());
    hits.take(25).map(row).collect()
}

fn expected(rows: &[Row], prefix: &str) -> Vec<Row> {
    rows.iter().filter(|row| row.1.starts_with(prefix)).take(25).cloned().collect()
}

#[test]
fn the_first_and_later_queries_find_the_best_strings() {
    for fold in [Fold::NONE, Fold::ALL] {
        let rows = rows(fold);
        let index = index_of(fold, &rows);

        for prefix in PREFIXES.repeat(2) {
            assert_eq!(found(index.complete(prefix)), expected(&rows, prefix), "{prefix}");
            assert!(
                index.complete(prefix).fuzzy(Fuzzy::edits(1)).take(9).all(|it| it.distance() == 0)
            );
        }
        assert!(index.memory_bytes() > index.as_bytes().len(), "nothing was cached");
    }
}

#[test]
fn changes_override_cached_completions() {
    let mut rows = rows(Fold::ALL);
    let suggester = Suggester::new(index_of(Fold::ALL, &rows));

    for prefix in PREFIXES {
        let best = found(suggester.reader().complete(prefix));
        let [removed, demoted, promoted] = [0, 3, 20].map(|at| &best[at]);
        rows.retain(|row| ![removed, demoted, promoted].contains(&row));

        suggester.remove(&removed.2).unwrap();
        for ((_, key, text, payload), weight) in [(demoted, 0), (promoted, best[5].0.0)] {
            suggester.upsert_with_payload(text, weight, *payload).unwrap();
            rows.push((Reverse(weight), key.clone(), text.clone(), *payload));
        }
        rows.sort();

        assert_eq!(found(suggester.reader().complete(prefix)), expected(&rows, prefix), "{prefix}");
    }
}

#[test]
fn a_large_search_box_shows_names_without_their_ids() {
    let rows = rows(Fold::ALL);
    let search = SearchBox::build(rows.iter().map(|row| (row.3, &row.2, row.0.0))).unwrap();

    for prefix in PREFIXES.repeat(2) {
        for (_, _, text, id) in found(search.suggest(prefix)) {
            assert_eq!(text, rows.iter().find(|row| row.3 == id).unwrap().2);
        }
    }
}

#[test]
fn damage_to_a_large_index_causes_no_panic() {
    let intact = index_of(Fold::ALL, &rows(Fold::ALL));

    for step in 2..40 {
        // Spare the header and the list of characters at the end, or the index would not open.
        let mut bytes = intact.as_bytes().to_vec();
        let end = bytes.len() - 16;
        bytes[256..end]
            .iter_mut()
            .skip(step)
            .step_by(step * 3)
            .for_each(|byte| *byte ^= step as u8 * 6);

        let index = Index::from_bytes(bytes).unwrap();
        for prefix in PREFIXES.repeat(2) {
            found(index.complete(prefix));
        }
    }
}
