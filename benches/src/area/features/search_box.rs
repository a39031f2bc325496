//! The best ten rows of a `SearchBox`, among synthetic names of three words.
//!
//! The plain version scans the names by falling weight, and stops at the tenth match. It does not
//! fold accents or rank by closeness, and is told whether a query has a typo. A search box also
//! looks for typos whenever fewer than ten rows match exactly.
//!
//! A `LiveSearchBox` is compared with a new search box that has the same rows.

mod catalog;

use alloc::collections::BTreeMap;
use core::cmp::Reverse;
use core::hint::black_box;

use levenshtein_automata::{Distance, LevenshteinAutomatonBuilder};
use voussoir::trie::{LiveSearchBox, SearchBox};

use super::sizes;
use crate::completion::data::{made_up, misspell};
use crate::harness::case::{Case, Computed};
use crate::harness::round::{cpu_time, in_turns};
use crate::harness::row::Unit;
use crate::inputs::{Inputs, SplitMix};

const QUERIES: usize = 100;
const ROUNDS: usize = 5;

#[derive(Clone, Copy)]
enum Typed {
    /// The first three characters of a name.
    Prefix,
    /// The second word of a name, and the first three characters of its first.
    TwoWords,
    /// The last word of a name, with one typo.
    Typo,
}

const TASKS: [(&str, Typed); 3] =
    [("prefix", Typed::Prefix), ("two words", Typed::TwoWords), ("typo", Typed::Typo)];

pub(super) fn cases(inputs: &Inputs) -> Vec<Case> {
    let unit = Unit::NanosPerOperation;
    let mut cases = Vec::new();
    for count in sizes(inputs, 3_000) {
        let name = |task| format!("search box, {task}, {count} rows");
        for (task, typed) in TASKS {
            cases.push(Computed::pair(name(task), unit, "scan", move || search(count, typed)));
        }
        let peer = "words in a BTreeMap";
        cases.push(Computed::pair(name("build per row"), unit, peer, move || build(count)));
        cases.extend(catalog::cases(count));
    }

    let count = inputs.large;
    for (task, typed) in TASKS {
        let name = format!("live search box, {task}, 1% of {count} rows changed");
        cases.push(Computed::pair(name, unit, "our build", move || search_changed(count, typed)));
    }

    let name = format!("live search box, change, {count} rows");
    cases.push(Computed::pair(name, unit, "our build", move || change_and_build(count)));

    let name = format!("live search box, change, 10 times {count} rows");
    let both_sizes = move || [10 * count, count].map(|count| change_and_build(count)[0]);
    cases.push(Computed::pair(name, unit, "a tenth of the rows", both_sizes));

    cases.into_iter().map(Case::from).collect()
}

struct Row {
    words: [String; 3],
    name: String,
    weight: u64,
}

/// Returns `count` rows, by falling weight.
fn rows(count: usize) -> Vec<Row> {
    // Short words could become too short for a search box to correct them.
    let mut vocabulary = made_up(count);
    vocabulary.retain(|(word, _)| word.chars().count() >= 4);

    let mut random = SplitMix::new(5);
    let mut draw = || &vocabulary[random.below(vocabulary.len() as u64) as usize];
    let row = |_| {
        let words = [draw(), draw(), draw()].map(|(word, _)| word.clone());
        Row { name: words.join(" "), words, weight: draw().1 }
    };

    let mut rows: Vec<_> = (0..count).map(row).collect();
    rows.sort_by_key(|row| Reverse(row.weight));
    rows
}

fn search_box(rows: &[Row]) -> SearchBox {
    let rows = rows.iter().zip(0..).map(|(row, id)| (id, &row.name, row.weight));
    SearchBox::build(rows).expect("the rows fit")
}

fn queries(rows: &[Row], typed: Typed) -> Vec<String> {
    let mut random = SplitMix::new(6);
    let query = |_| {
        let [first, second, last] = &rows[random.below(rows.len() as u64) as usize].words;
        let prefix: String = first.chars().take(3).collect();
        match typed {
            Typed::Prefix => prefix,
            Typed::TwoWords => format!("{second} {prefix}"),
            Typed::Typo => misspell(last, 1, random.number()),
        }
    };
    (0..QUERIES).map(query).collect()
}

fn search(count: usize, typed: Typed) -> [f64; 2] {
    let rows = rows(count);
    let search_box = search_box(&rows);
    let queries = queries(&rows, typed);
    let automata = LevenshteinAutomatonBuilder::new(1, true);

    let suggest = |query: &str| top_ten(&search_box, query);
    let scan = |query: &str| {
        if let Typed::Typo = typed {
            let automaton = automata.build_dfa(query);
            let is_close = |word: &String| matches!(automaton.eval(word), Distance::Exact(_));
            return first_ten(&rows, |row| row.words.iter().any(is_close));
        }
        let parts: Vec<_> = query.split(' ').collect();
        first_ten(&rows, |row| {
            parts.iter().all(|part| row.words.iter().any(|word| word.starts_with(part)))
        })
    };

    let ask = |find: &dyn Fn(&str) -> Vec<String>| {
        for query in &queries {
            assert!(!black_box(find(query)).is_empty(), "{query:?} finds no row");
        }
    };
    in_turns(ROUNDS, [&|| ask(&suggest), &|| ask(&scan)]).map(|time| time / QUERIES as f64)
}

/// Returns the mean time per query of two ways to search.
fn time_queries(
    queries: &[String],
    ours: &dyn Fn(&str) -> Vec<String>,
    plain: &dyn Fn(&str) -> Vec<String>,
) -> [f64; 2] {
    let ask = |find: &dyn Fn(&str) -> Vec<String>| {
        for query in queries {
            black_box(find(query));
        }
    };
    in_turns(3 * ROUNDS, [&|| ask(ours), &|| ask(plain)]).map(|time| time / queries.len() as f64)
}

fn top_ten(search_box: &SearchBox, query: &str) -> Vec<String> {
    search_box.suggest(query).take(10).map(|hit| hit.display()).collect()
}

fn first_ten(rows: &[Row], is_match: impl Fn(&Row) -> bool) -> Vec<String> {
    rows.iter().filter(|row| is_match(row)).take(10).map(|row| row.name.clone()).collect()
}

/// Compares building a search box with building a map from each word to its rows.
fn build(count: usize) -> [f64; 2] {
    let rows = rows(count);
    let ours = || assert!(search_box(&rows).suggest(&rows[0].name).next().is_some());
    let plain = || {
        let mut rows_by_word = BTreeMap::<_, Vec<_>>::new();
        for (id, row) in rows.iter().enumerate() {
            for word in row.name.split(' ') {
                rows_by_word.entry(word.to_lowercase()).or_default().push(id);
            }
        }
        assert!(rows_by_word.contains_key(&rows[0].words[0]));
    };
    in_turns(ROUNDS, [&ours, &plain]).map(|time| time / count as f64)
}

/// Makes the change with `number`. In turn, a row is added, renamed, reweighted, and removed.
fn change(live: &LiveSearchBox, rows: &[Row], number: u64) {
    let count = rows.len() as u64;
    let mut random = SplitMix::new(number);
    let id = random.below(count);
    let Row { words: [first, second, last], weight, .. } = &rows[random.below(count) as usize];
    let name = [format!("{last} {first} {second}")];

    let result = match number % 4 {
        0 => live.upsert(count + number, name, *weight),
        1 => live.upsert(id, name, *weight),
        2 => live.set_weight(id, weight + 1).map(drop),
        _ => live.remove(id).map(drop),
    };
    result.expect("the rows fit");
}

/// Compares a search after 1% of the rows have changed with one after a rebuild.
fn search_changed(count: usize, typed: Typed) -> [f64; 2] {
    let rows = rows(count);
    let live = LiveSearchBox::new(search_box(&rows));
    (0..count as u64 / 100).for_each(|number| change(&live, &rows, number));

    let rebuilt = LiveSearchBox::new(live.reader());
    rebuilt.compact().expect("the rows fit");
    let rebuilt = rebuilt.reader();
    assert!(live.changes() > 0, "no change is pending");

    let ours = |query: &str| top_ten(&live.reader(), query);
    let plain = |query: &str| top_ten(&rebuilt, query);
    time_queries(&queries(&rows, typed), &ours, &plain)
}

/// Returns the mean time of all changes up to the one that rebuilds everything, including that one,
/// and the time to build a new search box.
fn change_and_build(count: usize) -> [f64; 2] {
    let rows = rows(count);
    let start = cpu_time();
    let search_box = search_box(&rows);
    let build = cpu_time().saturating_sub(start);

    let live = LiveSearchBox::new(search_box);
    let mut changes = 0;
    let start = cpu_time();
    while changes == 0 || live.changes() > 0 {
        change(&live, &rows, changes);
        changes += 1;
    }
    let total = cpu_time().saturating_sub(start);

    [total.as_nanos() as f64 / changes as f64, build.as_nanos() as f64]
}
