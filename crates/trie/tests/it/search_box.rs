//! `SearchBox`, against a naive model, and on the lists of names in Debian's `iso-codes` package.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::fs;
use std::hint::black_box;

use fastrand::Rng;
use serde_json::Value;
use voussoir_trie::{Duplicates, Fold, Fuzzy, Index, MAX_LEN, SearchBox, words};

use crate::brute;

/// The ISO standards for countries, regions, languages, and currencies.
const STANDARDS: [&str; 4] = ["3166-1", "3166-2", "639-3", "4217"];

/// An id, a name, and a weight.
type Row<'a> = (u64, &'a str, u64);

fn top_ten(table: &[Row<'_>]) -> impl Fn(&str) -> Vec<u64> + use<> {
    let search_box = SearchBox::build(table.iter().copied()).unwrap();
    move |typed| search_box.suggest(typed).take(10).map(|hit| hit.payload()).collect()
}

/// The control, which only chains the two kinds of query that an index has.
fn plain_queries(table: &[Row<'_>]) -> impl Fn(&str) -> Vec<u64> + use<> {
    let mut builder = Index::builder().fold(Fold::ALL).terms(true).duplicates(Duplicates::Max);
    for &(id, name, weight) in table {
        builder.add_with_payload(name, weight, id).unwrap();
    }
    let index = builder.build().unwrap();

    move |typed| {
        let hits = index.search(typed).chain(index.complete(typed).fuzzy(Fuzzy::auto()));
        hits.take(10).map(|hit| hit.payload()).collect()
    }
}

/// Returns the names in a standard. If they are missing, reports a skipped test, or fails in CI.
fn names_in(standard: &str) -> Option<Vec<String>> {
    let Ok(json) = fs::read(format!("/usr/share/iso-codes/json/iso_{standard}.json")) else {
        brute::skip("the package iso-codes");
        return None;
    };

    let file: Value = serde_json::from_slice(&json).unwrap();
    let entries = file[standard].as_array().unwrap();
    Some(entries.iter().map(|entry| entry["name"].as_str().unwrap().to_owned()).collect())
}

/// Returns a table with equal weights, and one with very uneven weights. An id is a position.
fn tables<'a>(names: &'a [String], random: &mut Rng) -> [Vec<Row<'a>>; 2] {
    [0, 60].map(|max_exponent| {
        let rows = (0..).zip(names);
        rows.map(|(id, name)| (id, name.as_str(), 1 << random.u32(..=max_exponent))).collect()
    })
}

/// Returns the later words that have five or more letters and occur in at most five names, each
/// with the id of its row.
fn rare_later_words<'a>(table: &[Row<'a>]) -> Vec<(u64, &'a str)> {
    let mut ids_by_word = HashMap::<_, HashSet<_>>::new();
    let mut later_words = Vec::new();
    for &(id, name, _) in table {
        for word in words(name) {
            ids_by_word.entry(Fold::ALL.fold(word)).or_default().insert(id);
        }
        later_words.extend(words(name).skip(1).map(|word| (id, word)));
    }

    later_words.retain(|(_, word)| word.chars().filter(|c| c.is_alphabetic()).count() >= 5);
    later_words.retain(|(_, word)| ids_by_word[&Fold::ALL.fold(word)].len() <= 5);
    later_words
}

/// Inserts, deletes, replaces, or swaps a letter after the first.
fn misspell(word: &str, random: &mut Rng) -> String {
    let original: Vec<_> = word.chars().collect();
    let mut letters = original.clone();

    // Swapping two equal letters, or replacing a letter with itself, is no typo.
    while letters == original {
        let at = random.usize(1..letters.len());
        match random.u8(..4) {
            0 => letters.insert(at, random.lowercase()),
            1 => _ = letters.remove(at),
            2 => letters[at] = random.lowercase(),
            _ => letters.swap(at, (at + 1).min(original.len() - 1)),
        }
    }
    letters.into_iter().collect()
}

/// Returns the share of the queries whose row is among the suggestions.
fn share_found(queries: &[(u64, String)], suggest: impl Fn(&str) -> Vec<u64>) -> f64 {
    let found = queries.iter().filter(|(id, typed)| suggest(typed).contains(id));
    found.count() as f64 / queries.len() as f64
}

#[test]
fn a_later_word_with_a_typo_finds_its_name() {
    let seed = test_support::seed();
    let mut random = Rng::with_seed(seed);

    for standard in STANDARDS {
        let Some(names) = names_in(standard) else { return };
        for table in tables(&names, &mut random) {
            let words = rare_later_words(&table);
            let mut queries = Vec::new();
            for _ in 0..500 {
                let &(id, word) = random.choice(&words).unwrap();
                queries.push((id, misspell(word, &mut random)));
            }

            let found = share_found(&queries, top_ten(&table));
            assert!(found > 0.95, "ISO {standard}, seed {seed}: {found}");

            let control = share_found(&queries, plain_queries(&table));
            assert!(control < 0.2, "ISO {standard}, seed {seed}: {control}");
        }
    }
}

#[test]
fn the_exact_name_of_each_region_comes_first() {
    let Some(names) = names_in("3166-2") else { return };
    let seed = test_support::seed();
    let [_, uneven] = tables(&names, &mut Rng::with_seed(seed));

    let suggest = top_ten(&uneven);
    for name in &names {
        let first = suggest(name)[0];
        assert_eq!(names[first as usize], *name, "seed {seed}");
    }

    let control = plain_queries(&uneven);
    assert!(names.iter().any(|name| names[control(name)[0] as usize] != *name));
}

#[test]
fn an_exact_name_comes_first_without_its_case_and_accents() {
    let suggest = top_ten(&[(1, "Paraná", u64::MAX), (2, "Pará", 0)]);

    assert_eq!(suggest("para"), [2, 1]);
}

#[test]
fn rows_that_share_a_name_are_sorted_by_weight() {
    let table: Vec<_> = (1..=12).map(|id| (id, "San Jose", 100 * id)).collect();
    let suggest = top_ten(&table);

    for typed in ["San Jose", "san", "jsoe"] {
        assert_eq!(suggest(typed), [12, 11, 10, 9, 8, 7, 6, 5, 4, 3], "{typed}");
    }
}

#[test]
fn a_row_does_not_borrow_the_weight_of_its_namesake() {
    let suggest = top_ten(&[(1, "San Jose", 900), (2, "San Jose", 1), (3, "San Diego", 800)]);

    assert_eq!(suggest("san"), [1, 3, 2]);
}

#[test]
fn a_shortened_word_matches_even_if_another_row_has_it_whole() {
    let suggest = top_ten(&[(1, "Matthew Stone", 1), (2, "Matt Miller", 9)]);

    assert_eq!(suggest("matt stone"), [1]);
}

#[test]
fn closer_matches_come_first_as_documented() {
    let names = [
        "new york",
        "New York",
        "New York Mills",
        "West New York",
        "Newton, Yorkshire",
        "Upper New Fork",
        "Newyork Pizza",
    ];
    let table: Vec<_> = (0..).zip(names).map(|(id, name)| (id, name, id)).collect();

    assert_eq!(top_ten(&table)("new york"), [0, 1, 2, 3, 4, 5, 6]);
    assert!(top_ten(&table)("new york hotels").is_empty());
}

#[test]
fn a_rare_word_follows_heavier_ones_only_while_they_are_equally_close() {
    let mut table: Vec<_> = (1..=20).map(|id| (id, "Station North", 9)).collect();
    table.push((0, "Rio Grande do Norte", 1));
    let search_box = SearchBox::build(table).unwrap();
    let place = |typed| search_box.suggest(typed).position(|hit| hit.payload() == 0);

    assert_eq!(["nort", "nortw"].map(place), [Some(20); 2]);
    assert_eq!(["norte", "notre", "nortw r"].map(place), [Some(0); 3]);
}

#[test]
fn a_short_word_can_be_a_typo_but_the_middle_of_a_word_does_not_match() {
    let suggest = top_ten(&[(1, "Vitamin C", 1), (2, "MacBook", 1), (3, "アメリカ合衆国", 1)]);

    assert_eq!(suggest("vitamin d"), [1]);
    assert_eq!(suggest("アメリカ"), [3]);
    assert!(suggest("book").is_empty());
    assert!(suggest("合衆国").is_empty());
}

#[test]
fn a_clone_does_not_copy_the_rows() {
    let search_box = SearchBox::build([(1, "San Jose", 1)]).unwrap();
    let allocations = allocation_counter::measure(|| drop(black_box(search_box.clone())));

    assert_eq!(allocations.count_total, 0);
}

#[test]
fn an_id_is_neither_shown_nor_matched() {
    let search_box = SearchBox::build([(12_345, " Zü\0rich ", 7)]).unwrap();
    let hit = search_box.suggest("zur").next().unwrap();

    assert_eq!((hit.key(), hit.display()), ("zurich".into(), "Zü\0rich".into()));
    assert_eq!(search_box.suggest("12345").count(), 0);
}

#[test]
fn spans_cover_what_was_typed_correctly() {
    let name = "São Paulo Guarulhos";
    let search_box = SearchBox::build([(1, name, 1)]).unwrap();
    let marked = |typed| {
        let spans = search_box.suggest(typed).next().unwrap().spans();
        spans.into_iter().map(|span| &name[span]).collect::<Vec<_>>()
    };

    assert_eq!(marked(" sao p"), ["São P"]);
    assert_eq!(marked("guar sa"), ["Sã", "Guar"]);
    assert_eq!(marked("guarulos"), ["Guarul", "os"]);
    assert_eq!(marked("saopaulo"), ["São", "Paulo"]);
}

#[test]
fn a_long_name_is_cut_and_can_still_be_found() {
    assert!(Fold::ALL.fold(&"\u{fdfa}".repeat(125)).len() > MAX_LEN);

    for name in ["\u{fdfa}".repeat(125), "\u{fdfa}".repeat(9_000), "한 a".repeat(100_000)] {
        let search_box = SearchBox::build([(1, "San Jose", 9), (2, &name, 1)]).unwrap();
        let hit = search_box.suggest(&name).next().unwrap();

        assert_eq!(hit.payload(), 2);
        assert!(hit.display().len() <= 512 && name.starts_with(&hit.display()));
    }
}

#[test]
fn a_query_of_common_words_checks_only_the_best_rows() {
    let search_box = SearchBox::build((0..51_000).map(|id| (id, "ab cd", id))).unwrap();

    assert_eq!(search_box.suggest("c a").next().unwrap().payload(), 50_999);
    assert!((50_000..50_010).contains(&search_box.suggest("c a").count()));
    assert_eq!(search_box.suggest("cd a").count(), 51_000);
}

#[test]
fn only_the_best_rows_are_checked_even_if_each_has_its_own_word() {
    let search_box =
        SearchBox::build((0..51_000).map(|id| (id, format!("a item{id}"), id))).unwrap();
    let allocations = allocation_counter::measure(|| {
        assert_eq!(search_box.suggest("itme").next().unwrap().payload(), 50_999);
    });

    // Reading a word allocates.
    assert!(allocations.count_total < 1_000, "{allocations:?}");
    assert_eq!(search_box.suggest("itme").count(), 50_000);
}

/// Returns the typos with which `typed` matches the beginning of `text` under `Fuzzy::auto`.
fn prefix_typos(typed: &str, text: &str) -> Option<usize> {
    let typos = brute::prefix_distance(typed, text, 0);
    (typos <= (typed.chars().count() / 4).min(2)).then_some(typos)
}

/// Returns the typos with which `typed` matches `word`, and 1 if it matches only the beginning.
fn word_cost(typed: &str, word: &str) -> Option<(usize, usize)> {
    let letters: Vec<_> = typed.chars().collect();
    let typos = brute::osa(&letters, &word.chars().collect::<Vec<_>>());
    let whole = (typos <= (letters.len() / 3).min(2)).then_some((typos, 0));
    whole.into_iter().chain(prefix_typos(typed, word).map(|typos| (typos, 1))).min()
}

/// Returns the documented step at which `query` finds `name`, its typos, and its shortened words.
fn closeness(query: &str, name: &str) -> Option<(u8, usize, usize)> {
    let key = Fold::ALL.fold(name);
    let typed = Fold::ALL.fold(query.trim());

    if !key.is_empty() && key == typed {
        return Some((u8::from(name != query.trim()), 0, 0));
    }
    if key.starts_with(&Fold::ALL.fold(query.trim_start())) {
        return Some((2, 0, 0));
    }
    if brute::has_words(Fold::ALL, query, &key) {
        return Some((3, 0, 0));
    }

    let by_words = words(&typed).try_fold((4, 0, 0), |(step, typos, shortened), typed| {
        let cost = words(&key).filter_map(|word| word_cost(typed, word)).min()?;
        Some((step, typos + cost.0, shortened + cost.1))
    });
    by_words.or_else(|| Some((5, prefix_typos(&typed, &key)?, 0)))
}

fn random_text(random: &mut Rng, max_len: usize) -> String {
    let len = random.usize(..=max_len);
    (0..len).map(|_| random.choice(['a', 'Á', 'b', 'b', 'ж', ' ']).unwrap()).collect()
}

#[test]
fn all_hits_and_their_order_match_a_naive_model() {
    let seed = test_support::seed();
    let mut random = Rng::with_seed(seed);

    for _ in 0..if brute::is_long() { 300 } else { 20 } {
        // Ids and names repeat, but weights do not, so only one order is right.
        let count = random.u64(..150);
        let row = |weight| (random.u64(..100), random_text(&mut random, 16), weight);
        let rows: Vec<_> = (0..count).map(row).collect();
        let search_box = SearchBox::build(rows.clone()).unwrap();

        for _ in 0..20 {
            let query = random_text(&mut random, 12);
            let mut expected = Vec::new();
            for (id, name, weight) in &rows {
                let Some(closeness) = closeness(&query, name.trim()) else { continue };
                expected.push((closeness, Reverse(weight), *id, name.trim().to_owned()));
            }
            expected.sort();
            let mut ids = HashSet::new();
            expected.retain(|&(_, _, id, _)| ids.insert(id));

            let expected =
                expected.into_iter().map(|((_, typos, _), _, id, name)| (id, name, typos));
            let hits = search_box.suggest(&query);
            let found = hits.map(|hit| (hit.payload(), hit.display(), usize::from(hit.distance())));
            assert!(found.eq(expected), "{query:?}, seed {seed}");
        }
    }
}
