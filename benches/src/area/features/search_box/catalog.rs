//! What a catalog of products adds to a search box: keywords, hidden rows, and reloads.

use core::hint::black_box;

use voussoir::trie::{LiveSearchBox, SearchBox, SearchName};

use super::{QUERIES, Row, Typed, change, queries, rows, search_box, time_queries, top_ten};
use crate::harness::case::Computed;
use crate::harness::round::in_turns;
use crate::harness::row::Unit;

/// Builds take long, so they get fewer rounds than searches.
const BUILD_ROUNDS: usize = 3;

pub(super) fn cases(count: usize) -> Vec<Computed> {
    let unit = Unit::NanosPerOperation;
    let name = |task: &str| format!("search box, {task}, {count} rows");
    let reload_name = format!("live search box, reload per row, {count} rows");
    vec![
        Computed::pair(name("keyword and prefix"), unit, "scan", move || search_keywords(count)),
        Computed::pair(name("build with keywords per row"), unit, "our build", move || {
            build_keywords(count)
        }),
        Computed::pair(name("prefix, 90% shown"), unit, "scan", move || search_shown(count, 90)),
        Computed::pair(name("prefix, 1% shown"), unit, "scan", move || search_shown(count, 1)),
        Computed::pair(reload_name, unit, "our build", move || reload(count)),
    ]
}

/// Returns a row's keyword, which is one of a hundred, like a brand.
fn keyword(rows: &[Row], id: usize) -> &str {
    &rows[id % 100].words[2]
}

fn with_keywords(rows: &[Row]) -> SearchBox {
    let named = rows.iter().enumerate().map(|(id, row)| {
        (id as u64, SearchName::with_keywords(&row.name, keyword(rows, id)), row.weight)
    });
    SearchBox::build(named).expect("the rows fit")
}

/// Scans the rows for the first ten that match.
fn scan(rows: &[Row], is_match: impl Fn(usize, &Row) -> bool) -> Vec<String> {
    let matches = rows.iter().enumerate().filter(|&(id, row)| is_match(id, row));
    matches.take(10).map(|(_, row)| row.name.clone()).collect()
}

fn has_word(row: &Row, prefix: &str) -> bool {
    row.words.iter().any(|word| word.starts_with(prefix))
}

/// Times queries that have a row's keyword and the first three characters of its name.
fn search_keywords(count: usize) -> [f64; 2] {
    let rows = rows(count);
    let search_box = with_keywords(&rows);
    let query = |number: usize| {
        let id = number * 7919 % count;
        let prefix: String = rows[id].name.chars().take(3).collect();
        format!("{} {prefix}", keyword(&rows, id))
    };
    // The scan is slow here, so fewer queries keep the run short.
    let queries: Vec<_> = (0..QUERIES / 4).map(query).collect();

    let ours = |query: &str| top_ten(&search_box, query);
    let plain = |query: &str| {
        let parts: Vec<_> = query.split(' ').collect();
        scan(&rows, |id, row| {
            parts.iter().all(|part| keyword(&rows, id).starts_with(part) || has_word(row, part))
        })
    };

    for query in &queries {
        assert!(!ours(query).is_empty() && !plain(query).is_empty(), "{query:?} finds no row");
    }
    time_queries(&queries, &ours, &plain)
}

/// Compares a build in which each row has a keyword with one in which none has.
fn build_keywords(count: usize) -> [f64; 2] {
    let rows = rows(count);
    let ours = || drop(black_box(with_keywords(&rows)));
    let plain = || drop(black_box(search_box(&rows)));
    in_turns(BUILD_ROUNDS, [&ours, &plain]).map(|time| time / count as f64)
}

/// Times prefixes while all but `percent` of the rows are hidden.
fn search_shown(count: usize, percent: u64) -> [f64; 2] {
    let rows = rows(count);
    let search_box = search_box(&rows);
    let is_shown = |id: u64| id % 100 < percent;

    let ours = |query: &str| -> Vec<String> {
        search_box.suggest_if(query, is_shown).take(10).map(|hit| hit.display()).collect()
    };
    let plain = |query: &str| scan(&rows, |id, row| is_shown(id as u64) && has_word(row, query));
    time_queries(&queries(&rows, Typed::Prefix), &ours, &plain)
}

/// Compares a reload, including the changes of 1% of the rows during it, with a build alone.
fn reload(count: usize) -> [f64; 2] {
    let rows = rows(count);
    let live = LiveSearchBox::new(search_box(&rows));

    let ours = || {
        let reload = live.start_reload();
        (0..count as u64 / 100).for_each(|number| change(&live, &rows, number));
        reload.finish(search_box(&rows)).expect("the rows fit");
    };
    let plain = || drop(black_box(search_box(&rows)));
    in_turns(BUILD_ROUNDS, [&ours, &plain]).map(|time| time / count as f64)
}
