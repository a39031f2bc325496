//! Tests `LiveSearchBox` against new search boxes with the same rows, with threads, and for leaks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::panic::catch_unwind;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use allocation_counter::measure;
use fastrand::Rng;
use test_support::cases;
use voussoir_trie::{Hit, LiveSearchBox, Reload, SearchBox, SearchName, words};

use crate::search_box::names_in;

/// Words that resemble each other, or differ only in their case, spaces, or symbols.
const WORDS: &str = "the a of and & salt Salt pepper mill peppermill new York newyork West fork C \
    c++ C# .net usb-c wi-fi wifi 128 GB 128gb mac book MacBook Beatles battles Zoë zoe thing tang \
    kettle kettles settle wireless keyboard keyboards AT&T Straße 東京 한국";

/// The names and the weight of each row, by id.
type Rows = BTreeMap<u64, (Vec<SearchName>, u64)>;

fn build(rows: &Rows, is_shown: impl Fn(u64) -> bool) -> SearchBox {
    let shown = rows.iter().filter(|(id, _)| is_shown(**id));
    let names =
        shown.flat_map(|(&id, (names, weight))| names.iter().map(move |name| (id, name, *weight)));
    SearchBox::build(names).unwrap()
}

/// A live search box, and the rows that it should have.
struct Table {
    live: LiveSearchBox,
    rows: Rows,
    /// The running reloads, oldest first.
    reloads: Vec<Reloading>,
}

struct Reloading {
    reload: Reload,
    loaded: SearchBox,
    /// The loaded rows with the changes since the reload started.
    rows: Rows,
}

impl Table {
    fn new(rows: Rows) -> Self {
        let mut table = Self { live: LiveSearchBox::default(), rows, reloads: Vec::new() };
        if !table.rows.is_empty() {
            table.live = table.fresh().into();
        }
        table
    }

    fn fresh(&self) -> SearchBox {
        build(&self.rows, |_| true)
    }

    fn change(&mut self, id: u64, names: &[SearchName], weight: u64, random: &mut Rng) {
        let exists = self.rows.contains_key(&id);
        let reloaded = self.reloads.iter_mut().map(|reloading| &mut reloading.rows);
        let all_rows = reloaded.chain([&mut self.rows]);

        match random.u8(..4) {
            0 => {
                assert_eq!(self.live.remove(id), Ok(exists));
                all_rows.for_each(|rows| drop(rows.remove(&id)));
            }
            1 => {
                assert_eq!(self.live.set_weight(id, weight), Ok(exists));
                all_rows.filter_map(|rows| rows.get_mut(&id)).for_each(|row| row.1 = weight);
            }
            _ => {
                self.live.upsert(id, names, weight).unwrap();
                all_rows.for_each(|rows| drop(rows.insert(id, (names.to_vec(), weight))));
            }
        }
    }

    fn start_reload(&mut self, rows: Rows) {
        let reload = self.live.start_reload();
        self.reloads.push(Reloading { reload, loaded: build(&rows, |_| true), rows });
    }

    /// Cancels or finishes one of the running reloads, if there are any.
    fn end_reload(&mut self, random: &mut Rng) {
        let Some(at) = random.choice(0..self.reloads.len()) else { return };
        let Reloading { reload, loaded, rows } = self.reloads.remove(at);
        if random.u8(..4) == 0 {
            return;
        }

        reload.finish(loaded).unwrap();
        self.rows = rows;
        for outdated in self.reloads.drain(..at) {
            outdated.reload.finish(outdated.loaded).unwrap();
        }
    }
}

#[derive(Debug, PartialEq)]
struct Found {
    id: u64,
    name: String,
    weight: u64,
    distance: u8,
    spans: Vec<Range<usize>>,
}

fn found(search_box: &SearchBox, query: &str) -> Vec<Found> {
    list(search_box.suggest(query))
}

fn list<'a>(hits: impl Iterator<Item = Hit<'a>>) -> Vec<Found> {
    let found = |(place, hit): (usize, Hit<'_>)| Found {
        id: hit.payload(),
        name: hit.display(),
        weight: hit.weight(),
        distance: hit.distance(),
        // Highlighting all hits would take most of the time.
        spans: if place < 3 { hit.spans() } else { Vec::new() },
    };
    hits.enumerate().map(found).collect()
}

fn ids(search_box: &SearchBox, query: &str) -> Vec<u64> {
    search_box.suggest(query).map(|hit| hit.payload()).collect()
}

/// Asserts that `fresh` has the same hits for `query`, except for the order of partial matches.
fn assert_same_answers<'a>(hits: impl Iterator<Item = Hit<'a>>, fresh: &SearchBox, query: &str) {
    let seed = test_support::seed();
    let actual = list(hits);
    let expected = found(fresh, query);

    // There are partial matches only for several words, and only if no row has them all with at
    // most one typo. A distance of 1 can also come from omitting a word of one character.
    let close = u8::from(words(query).all(|word| word.chars().count() > 1));
    if words(query).count() < 2 || expected.first().is_some_and(|hit| hit.distance <= close) {
        assert_eq!(actual, expected, "{query:?}, seed {seed}");
    } else {
        let rows = |hits: &[Found]| -> BTreeSet<_> {
            hits.iter().map(|hit| (hit.id, hit.weight)).collect()
        };
        assert_eq!(rows(&actual), rows(&expected), "{query:?}, seed {seed}");
    }
}

/// Cuts `name` off, or adds or removes characters, up to twice.
fn mistype(name: &str, random: &mut Rng) -> String {
    let mut characters: Vec<_> = name.chars().collect();
    for _ in 0..random.usize(..3) {
        let at = random.usize(..=characters.len());
        match random.u8(..4) {
            0 => characters.truncate(at),
            1 => characters.insert(at, ' '),
            2 if at < characters.len() => _ = characters.remove(at),
            _ => characters.insert(at, random.lowercase()),
        }
    }
    characters.into_iter().collect()
}

fn random_name(random: &mut Rng) -> String {
    let words: Vec<_> = WORDS.split(' ').collect();
    let count = random.usize(..3) + random.usize(..3);
    (0..count).map(|_| words[random.usize(..words.len())]).collect::<Vec<_>>().join(" ")
}

fn random_names(random: &mut Rng) -> Vec<SearchName> {
    let count = if random.u8(..5) == 0 { random.usize(2..5) } else { 1 };
    let name = |_| {
        let keywords = if random.u8(..3) == 0 { random_name(random) } else { String::new() };
        SearchName::with_keywords(random_name(random), keywords)
    };
    (0..count).map(name).collect()
}

/// Returns `rows` after another process has added, replaced, and removed a few.
fn changed_elsewhere(rows: &Rows, ids: u64, random: &mut Rng) -> Rows {
    let mut rows = rows.clone();
    for _ in 0..random.u8(..10) {
        rows.insert(random.u64(..ids), (random_names(random), random.u64(..9)));
        rows.remove(&random.u64(..ids));
    }
    rows
}

#[test]
fn a_changed_search_box_answers_like_a_new_one() {
    let mut random = Rng::with_seed(test_support::seed());

    for _ in 0..cases(30, 600) {
        let ids = random.choice([8, 60, 700]).unwrap();
        let weights = random.choice([1, 4, 1_000]).unwrap();
        let count = ids * random.u64(..4) / 3;
        let row = |id| (id, (random_names(&mut random), random.u64(..weights)));
        let mut table = Table::new((0..count).map(row).collect());

        for _ in 0..6 {
            let earlier = table.live.reader();
            let earlier_rows = found(&earlier, "");
            for _ in 0..random.usize(1..50) {
                let names = random_names(&mut random);
                table.change(random.u64(..ids), &names, random.u64(..weights), &mut random);
                match random.u8(..100) {
                    0 => table.live.compact().unwrap(),
                    1..4 => table.start_reload(changed_elsewhere(&table.rows, ids, &mut random)),
                    4..8 => table.end_reload(&mut random),
                    _ => {}
                }
            }
            assert_eq!(found(&earlier, ""), earlier_rows);

            let changed = table.live.reader();
            let fresh = table.fresh();
            assert_eq!(format!("{changed:?}"), format!("{fresh:?}"));
            let one_in = random.u64(2..5);
            let hides_most = random.bool();
            let is_shown = |id: u64| id.is_multiple_of(one_in) == hides_most;
            let only_shown = build(&table.rows, is_shown);

            for _ in 0..30 {
                let known = random.choice(&earlier_rows).filter(|_| random.bool());
                let name = known.map_or_else(|| random_name(&mut random), |hit| hit.name.clone());
                let query = mistype(&name, &mut random);
                assert_same_answers(changed.suggest(&query), &fresh, &query);
                assert_same_answers(changed.suggest_if(&query, is_shown), &only_shown, &query);
            }
        }
    }
}

#[test]
fn regions_that_are_renamed_to_languages_are_found_alike() {
    let Some((regions, languages)) = names_in("3166-2").zip(names_in("639-3")) else { return };
    let mut random = Rng::with_seed(test_support::seed());
    let rows = (0..).zip(&regions).map(|(id, name)| (id, (vec![name.into()], id % 50)));
    let mut table = Table::new(rows.collect());

    for _ in 0..cases(3, 30) {
        let mut names = Vec::new();
        for _ in 0..200 {
            let id = random.usize(..regions.len() + 500);
            let name = random.choice(&languages).unwrap();
            table.change(id as u64, &[name.into()], random.u64(..50), &mut random);
            names.extend(regions.get(id).into_iter().chain([name]));
        }

        let fresh = table.fresh();
        for name in names {
            let query = mistype(name, &mut random);
            assert_same_answers(table.live.reader().suggest(&query), &fresh, &query);
        }
    }
}

/// Returns a search box with `names`, and with so many other rows that a few changes stay pending.
fn among_many(names: &[&str]) -> LiveSearchBox {
    let rows = (0..).zip(names).map(|(id, &name)| (id, name, 100 - id));
    SearchBox::build(rows.chain((100..1_100).map(|id| (id, "lamp", 0)))).unwrap().into()
}

#[test]
fn a_removed_or_hidden_row_does_not_affect_the_other_hits() {
    let assert_without_the_first = |names: &[&str], query: &str, expected: &[u64]| {
        let live = among_many(names);
        let shown: Vec<_> =
            live.reader().suggest_if(query, |id| id != 0).map(|hit| hit.payload()).collect();
        assert_eq!(shown, expected, "{query}");

        live.remove(0).unwrap();
        assert_eq!(ids(&live.reader(), query), expected, "{query}");
    };

    // A close hit turns partial matches off.
    assert_without_the_first(&["oak table", "table"], "oak table", &[1]);
    // A word that no row has may be omitted, or misspelled.
    assert_without_the_first(&["chairs", "chair", "red", "oak"], "big chairs", &[1]);
    // A symbol that no row has is ignored.
    assert_without_the_first(&["x c++", "x c net", "x c .net"], "c++ .net", &[2, 1]);
}

#[test]
fn changed_rows_are_found_when_old_rows_use_up_the_limit() {
    let filler = "0 1 2 3 4 5 6 7 8 9 c d e f g h i j k l m n o p q r s t u v w x y z";
    let decoy = |id| (id, filler.replace(char::from(b'c' + (id % 24) as u8), ""), 1);
    let live = LiveSearchBox::new(SearchBox::build((10..5_000).map(decoy)).unwrap());
    for id in 0..10 {
        live.upsert(id, [filler], 100 - id).unwrap();
    }

    let query = "z y x w v u t s r q p o n m l k j i h g f e d c";
    assert!(ids(&live.reader(), query).starts_with(&[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]));
}

#[test]
fn odd_names_and_extreme_numbers_are_taken_as_by_build() {
    let long = "\u{fdfa}".repeat(9_000);
    let names = ["", " ", "\0", " Zü\0rich ", "\u{200b}", "twice", "twice ", &long];
    let mut table = Table::new((1..1_000).map(|id| (id, (vec!["lamp".into()], 1))).collect());
    for id in [0, u64::MAX] {
        table.live.upsert(id, names, id).unwrap();
        table.rows.insert(id, (names.map(SearchName::from).into(), id));
    }

    let fresh = table.fresh();
    for query in names {
        assert_eq!(found(&table.live.reader(), query), found(&fresh, query));
    }
}

#[test]
fn an_upsert_without_names_removes_the_row() {
    let live = among_many(&["desk"]);
    live.upsert(0, [""; 0], 5).unwrap();

    assert_eq!(live.set_weight(0, 5), Ok(false));
}

#[test]
fn writing_the_current_values_again_is_no_change() {
    let live = LiveSearchBox::new(
        SearchBox::build((0..999).map(|n| (n / 3, ["b", "a", "C"][n as usize % 3], 7))).unwrap(),
    );
    live.upsert(1, ["C", "b", "a", " a"], 7).unwrap();

    assert_eq!(live.set_weight(2, 7), Ok(true));
    assert_eq!(live.remove(5_000), Ok(false));
    assert_eq!(live.changes(), 0);
}

#[test]
fn a_panic_in_the_callers_names_changes_nothing() {
    let live = among_many(&["desk"]);
    let names = (0..2).map(|number| if number == 0 { "shelf" } else { panic!("planned") });
    assert!(catch_unwind(|| live.upsert(0, names, 1)).is_err());

    assert_eq!(ids(&live.reader(), "desk"), [0]);
    assert_eq!(live.remove(0), Ok(true));
}

#[test]
fn two_live_search_boxes_from_one_reader_are_independent() {
    let first = among_many(&["desk", "desk", "desk"]);
    first.remove(0).unwrap();
    let second = LiveSearchBox::new(first.reader());
    first.remove(1).unwrap();
    second.compact().unwrap();
    assert_eq!(second.changes(), 0);
    second.remove(2).unwrap();

    assert_eq!(ids(&first.reader(), "desk"), [2]);
    assert_eq!(ids(&second.reader(), "desk"), [1]);
}

#[test]
fn readers_see_whole_and_finished_changes_beside_compactions() {
    const ROWS: u64 = 300;
    const CHANGES: u64 = 1_500;

    // Each change gives its row two new names and a weight, all with the change's number.
    let names = |number: u64| [format!("lamp {number}"), format!("light {number}")];
    let rows = (0..ROWS).flat_map(|id| names(0).map(|name| (id, name, 0)));
    let live = LiveSearchBox::new(SearchBox::build(rows).unwrap());
    let finished: Vec<_> = (0..ROWS).map(|_| AtomicU64::new(0)).collect();
    let is_done = AtomicBool::new(false);

    let write = |parity: u64| {
        for number in 1..=CHANGES {
            let id = (2 * number + parity) % ROWS;
            live.upsert(id, names(number), number).unwrap();
            finished[id as usize].store(number, Ordering::SeqCst);
        }
    };
    let check = || {
        let least: Vec<_> = finished.iter().map(|number| number.load(Ordering::SeqCst)).collect();
        let reader = live.reader();
        let [lamps, lights] = ["lamp", "light"].map(|query| found(&reader, query));

        assert_eq!([lamps.len(), lights.len()], [ROWS as usize; 2]);
        for (lamp, light) in lamps.into_iter().zip(lights) {
            assert_eq!((lamp.id, lamp.weight), (light.id, light.weight));
            assert_eq!([lamp.name, light.name], names(lamp.weight));
            assert!(lamp.weight >= least[lamp.id as usize]);
        }
    };
    let repeat = |step: &dyn Fn()| {
        while !is_done.load(Ordering::SeqCst) {
            step();
            thread::yield_now();
        }
    };

    thread::scope(|scope| {
        scope.spawn(|| repeat(&check));
        for _ in 0..2 {
            scope.spawn(|| repeat(&|| live.compact().unwrap()));
        }

        let results = [0, 1]
            .map(|parity| scope.spawn(move || write(parity)))
            .map(thread::ScopedJoinHandle::join);
        is_done.store(true, Ordering::SeqCst);
        assert!(results.iter().all(Result::is_ok));
    });
    check();
}

/// Asserts that a search box of 2,000 rows never grows by half while `change` runs `count` times.
fn assert_bounded_memory(count: u64, change: impl Fn(&LiveSearchBox, u64)) {
    let rows = (0..2_000).map(|id| (id, format!("lamp {id}"), id));
    let mut live = LiveSearchBox::default();
    let built = measure(|| live = SearchBox::build(rows).unwrap().into()).bytes_current;

    let mut added = 0;
    for number in 0..count {
        added += measure(|| change(&live, number)).bytes_current;
        assert!(added < built / 2, "{added} on top of {built} after {number} changes");
    }
}

#[test]
fn memory_is_bounded_when_one_row_changes_again_and_again() {
    assert_bounded_memory(cases(50_000, 1_000_000), |live, number| {
        live.upsert(7, [format!("desk {number}")], number).unwrap();
    });
}

#[test]
fn memory_is_bounded_when_a_row_with_many_names_changes() {
    assert_bounded_memory(200, |live, number| {
        live.upsert(7, (0..100).map(|name| format!("desk {name}")), number).unwrap();
    });
}

#[test]
fn memory_is_bounded_when_rows_come_and_go() {
    assert_bounded_memory(6_000, |live, id| {
        live.upsert(id + 2_000, [format!("desk {id}")], id).unwrap();
        live.remove(id).unwrap();
    });
}

#[test]
fn removing_a_row_with_most_of_the_names_frees_them() {
    let rows = (0..5_000).map(|number| (number.min(100), format!("lamp {number}"), 1));
    let mut live = LiveSearchBox::default();
    let built = measure(|| live = SearchBox::build(rows).unwrap().into()).bytes_current;

    let freed = -measure(|| assert_eq!(live.remove(100), Ok(true))).bytes_current;
    assert!(freed > built * 9 / 10, "{freed} of {built}");
}
