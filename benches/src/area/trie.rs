//! The best ten completions, compared with `fst`, a sorted list, `pruning_radix_trie`, and
//! `weighted_trie`.
//!
//! Most cases use the strings of `queries-large.tsv.zst` in the directory given with `--queries`,
//! or else synthetic ones. Every contestant returns owned strings, except where the row says
//! otherwise.

use alloc::collections::BTreeMap;
use core::hint::black_box;
use core::time::Duration;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use fst::Automaton;
use levenshtein_automata::LevenshteinAutomatonBuilder;
use pruning_radix_trie::PruningRadixTrie;
use voussoir::trie::{Fuzzy, Hit, Index, Suggester};
use weighted_trie::{WeightedString, WeightedTrie};

use super::Area;
use crate::completion::data::{self, Weighted};
use crate::completion::latency::{self, Latency};
use crate::completion::peers::{self, Similar};
use crate::harness::case::{Case, Computed, Figure};
use crate::harness::round::in_turns;
use crate::harness::row::Unit;
use crate::inputs::{Inputs, SplitMix};

/// The benchmarks of autocompletion.
pub const AREA: Area = Area { name: "trie", about: "the best ten completions", cases };

fn cases(inputs: &Inputs) -> Vec<Case> {
    let strings = Strings::of(inputs);
    let mut cases = Vec::new();
    for length in 0..=LONGEST {
        cases.extend(prefixes(&strings, length));
    }
    for length in [1, 3, 8] {
        let ours = strings.latency("voussoir, weights only", length, |strings, prefix| {
            strings.index().complete(prefix).take(10).fold(0, |sum, hit| sum ^ hit.weight())
        });
        let name = format!("prefix of {length}, weights only, mean");
        cases.push(nanos(name, ours.mean(), Vec::new()));
    }

    cases.push(long_strings(inputs));
    cases.extend(index(&strings));
    cases.push(changes(&strings));
    cases.extend([1, 2].into_iter().flat_map(|errors| typos(&strings, errors)));
    cases.extend([2, 3].map(|count| words(&strings, count)));
    cases
}

/// The length of the longest prefix.
const LONGEST: usize = 8;

/// The number of prefixes of each length.
const PREFIXES: usize = 250;

/// The benchmark's strings, and the data structures that are built from them on first use.
struct Strings {
    list: Vec<Weighted>,
    directory: Option<PathBuf>,
    prefixes: Vec<Vec<String>>,
    index: OnceLock<Index>,
    fst: OnceLock<fst::Map<Vec<u8>>>,
    pruning: OnceLock<PruningRadixTrie<(), u64>>,
    weighted: OnceLock<WeightedTrie>,
    latencies: Mutex<BTreeMap<String, Latency>>,
}

impl Strings {
    /// Returns the strings for these inputs. They are cached, because the harness builds the cases
    /// several times.
    fn of(inputs: &Inputs) -> Arc<Self> {
        static KNOWN: Mutex<Vec<(String, Arc<Strings>)>> = Mutex::new(Vec::new());
        let name = format!("{inputs:?}");
        let mut known = KNOWN.lock().expect("nothing panics while it is held");
        if let Some((_, strings)) = known.iter().find(|(other, _)| *other == name) {
            return Arc::clone(strings);
        }
        let strings = Arc::new(Self::new(inputs));
        known.push((name, Arc::clone(&strings)));
        strings
    }

    fn new(inputs: &Inputs) -> Self {
        let directory = inputs.queries.clone();
        let list = read(directory.as_ref(), "queries-large.tsv.zst")
            .unwrap_or_else(|| data::made_up(5 * inputs.large));
        Self {
            prefixes: (0..=LONGEST).map(|length| data::prefixes(&list, length, PREFIXES)).collect(),
            list,
            directory,
            index: OnceLock::new(),
            fst: OnceLock::new(),
            pruning: OnceLock::new(),
            weighted: OnceLock::new(),
            latencies: Mutex::default(),
        }
    }

    fn index(&self) -> &Index {
        self.index.get_or_init(|| index_of(&self.list))
    }

    fn fst(&self) -> &fst::Map<Vec<u8>> {
        self.fst.get_or_init(|| peers::fst_of(&self.list))
    }

    /// Prepares to measure `query` with the prefixes of this length.
    fn latency<T>(
        self: &Arc<Self>,
        name: &'static str,
        length: usize,
        query: impl Fn(&Self, &str) -> T + 'static,
    ) -> Measured {
        // There is only one prefix of length 0, so measure it once.
        let count = if length == 0 { 1 } else { PREFIXES };
        let queries = self.prefixes[length].iter().take(count).cloned().collect();
        self.latency_of(name, length, queries, query)
    }

    fn latency_of<T>(
        self: &Arc<Self>,
        name: &'static str,
        length: usize,
        queries: Vec<String>,
        query: impl Fn(&Self, &str) -> T + 'static,
    ) -> Measured {
        let strings = Arc::clone(self);
        let measure = move || {
            let key = format!("{name} {length}");
            let mut known = strings.latencies.lock().expect("nothing panics while it is held");
            *known.entry(key).or_insert_with(|| {
                // Run one query first, so that the lazily built index exists before the
                // measurement.
                query(&strings, "zzzzzzzz");
                latency::measure(&queries, |text| query(&strings, text))
            })
        };
        Measured { name, measure: Arc::new(measure) }
    }
}

/// A latency that is measured on first use.
struct Measured {
    name: &'static str,
    measure: Arc<dyn Fn() -> Latency>,
}

impl Measured {
    fn mean(&self) -> Figure {
        let measure = Arc::clone(&self.measure);
        Figure::new(self.name, move || measure().mean)
    }

    fn p99(&self) -> Figure {
        let measure = Arc::clone(&self.measure);
        Figure::new(self.name, move || measure().p99)
    }
}

/// Creates two benchmark cases, one for the mean latency and one for the 99th percentile.
fn mean_and_p99(name: &str, ours: &Measured, peers: &[Measured]) -> [Case; 2] {
    let figures = |figure: fn(&Measured) -> Figure| peers.iter().map(figure).collect();
    [
        nanos(format!("{name}, mean"), ours.mean(), figures(Measured::mean)),
        nanos(format!("{name}, p99"), ours.p99(), figures(Measured::p99)),
    ]
}

fn nanos(name: String, ours: Figure, peers: Vec<Figure>) -> Case {
    Computed { name, unit: Unit::NanosPerOperation, ours, peers }.into()
}

fn read(directory: Option<&PathBuf>, name: &str) -> Option<Vec<Weighted>> {
    data::read(&directory?.join(name)).ok()
}

/// Returns the strings of the best ten hits.
fn texts<'a>(hits: impl Iterator<Item = Hit<'a>>) -> Vec<String> {
    hits.take(10).map(|hit| hit.key()).collect()
}

/// Measures the mean time to complete a prefix, over 20,000 prefixes of 1 to 8 characters. With
/// only a few hundred prefixes, the data would stay in the CPU's caches.
///
/// The strings are created lazily, after the timed benchmarks have run. Creating the strings frees
/// millions of memory blocks, and `malloc` would sort those blocks during the first benchmark that
/// needs new memory, which would slow that benchmark down.
pub(super) fn ten_completions(inputs: &Inputs) -> Case {
    let inputs = inputs.clone();
    let measure = move || {
        let strings = Strings::of(&inputs);
        let of_length = |length| data::prefixes(&strings.list, length, 20_000 / LONGEST);
        let mut prefixes: Vec<_> = (1..=LONGEST).flat_map(of_length).collect();
        SplitMix::new(1).shuffle(&mut prefixes);

        let index = strings.index();
        let weighted = strings.weighted.get_or_init(|| weighted_of(&strings.list));
        let ours = || prefixes.iter().for_each(|it| drop(black_box(texts(index.complete(it)))));
        let peer = || prefixes.iter().for_each(|it| drop(black_box(weighted.search(it))));
        in_turns(if inputs.quick { 1 } else { 21 }, [&ours, &peer])
            .map(|time| time / prefixes.len() as f64)
    };
    Computed::pair("ten completions with texts", Unit::NanosPerOperation, "weighted_trie", measure)
        .into()
}

/// Measures repeated prefixes of 1 to 8 characters among strings of about 70 bytes, such as titles.
/// Those take longer to decode than single words, and fewer of them fit into an index's cache.
fn long_strings(inputs: &Inputs) -> Case {
    let count = inputs.large;
    let rounds = if inputs.quick { 1 } else { 21 };
    let measure = move || {
        let words = data::made_up(count);
        let mut random = SplitMix::new(2);
        let mut draw = || &words[random.below(words.len() as u64) as usize];
        let title = |_| ([(); 8].map(|()| draw().0.as_str()).join(" "), draw().1);
        let titles: Vec<_> = (0..count).map(title).collect();
        let of_length = |length| data::prefixes(&titles, length, PREFIXES);
        let prefixes: Vec<_> = (1..=LONGEST).flat_map(of_length).collect();

        let index = index_of(&titles);
        let weighted = weighted_of(&titles);
        let ours = || prefixes.iter().for_each(|it| drop(black_box(texts(index.complete(it)))));
        let peer = || prefixes.iter().for_each(|it| drop(black_box(weighted.search(it))));
        in_turns(rounds, [&ours, &peer]).map(|time| time / prefixes.len() as f64)
    };
    let name = "prefixes of long strings, mean";
    Computed::pair(name, Unit::NanosPerOperation, "weighted_trie", measure).into()
}

fn prefixes(strings: &Arc<Strings>, length: usize) -> [Case; 2] {
    let all = completions(strings, length);
    mean_and_p99(&format!("prefix of {length}"), &all[0], &all[1..])
}

/// Returns the completion latencies for prefixes of this length: first for voussoir, and then for
/// the libraries that it is compared with.
fn completions(strings: &Arc<Strings>, length: usize) -> Vec<Measured> {
    let ours = strings
        .latency("voussoir", length, |strings, prefix| texts(strings.index().complete(prefix)));
    let mut all = vec![
        ours,
        strings.latency("fst", length, |strings, prefix| {
            peers::fst_top(strings.fst(), fst::automaton::Str::new(prefix).starts_with())
        }),
        strings.latency("sorted Vec", length, |strings, prefix| {
            peers::sorted_top(&strings.list, prefix)
        }),
        strings.latency("pruning_radix_trie", length, |strings, prefix| {
            strings.pruning.get_or_init(|| pruning_of(&strings.list)).find(prefix, 10).len()
        }),
    ];

    // Skip `weighted_trie` for the empty prefix, for which it returns nothing.
    if length > 0 {
        all.push(strings.latency("weighted_trie", length, |strings, prefix| {
            strings.weighted.get_or_init(|| weighted_of(&strings.list)).search(prefix)
        }));
    }
    all
}

fn index_of(strings: &[Weighted]) -> Index {
    Index::build(strings.iter().map(|(text, weight)| (text, *weight))).expect("short strings")
}

fn pruning_of(strings: &[Weighted]) -> PruningRadixTrie<(), u64> {
    let mut trie = PruningRadixTrie::new();
    for (text, weight) in strings {
        trie.add(text, (), *weight);
    }
    trie
}

/// Builds a `WeightedTrie`. Its weights have only 32 bits, so larger ones are capped.
fn weighted_of(strings: &[Weighted]) -> WeightedTrie {
    let weighted = |(text, weight): &Weighted| {
        WeightedString::new(text.as_str(), u32::try_from(*weight).unwrap_or(u32::MAX))
    };
    WeightedTrie::build(strings.iter().map(weighted).collect())
}

/// Returns a random sample of one in `share` strings, in random order.
fn shuffled(strings: &[Weighted], share: usize) -> Vec<Weighted> {
    let mut shuffled: Vec<_> = strings.iter().collect();
    SplitMix::new(1).shuffle(&mut shuffled);
    shuffled.into_iter().take(strings.len() / share).cloned().collect()
}

/// Runs `work` three times, and returns the shortest time in nanoseconds.
fn shortest<T>(mut work: impl FnMut() -> T) -> f64 {
    let times = (0..3).map(|_| {
        let start = Instant::now();
        black_box(work());
        start.elapsed()
    });
    times.min().unwrap_or(Duration::MAX).as_nanos() as f64
}

/// Measures an index's memory, and the time to build and to open it.
fn index(strings: &Arc<Strings>) -> [Case; 3] {
    let count = strings.list.len();
    let memory = |name: &str, build: fn(&[Weighted]) -> Box<dyn core::any::Any>| {
        let strings = Arc::clone(strings);
        Figure::memory(name, count, move || build(&strings.list))
    };
    let figure = |name: &str, compute: fn(&Strings) -> f64| {
        let strings = Arc::clone(strings);
        Figure::new(name, move || compute(&strings))
    };

    let memory = Computed {
        name: "memory, index".to_owned(),
        unit: Unit::BytesPerEntry,
        ours: memory("voussoir", |strings| Box::new(index_of(strings))),
        peers: vec![
            memory("fst", |strings| Box::new(peers::fst_of(strings))),
            memory("sorted Vec", |strings| Box::new(strings.to_vec())),
            memory("pruning_radix_trie", |strings| Box::new(pruning_of(strings))),
            memory("weighted_trie", |strings| Box::new(weighted_of(strings))),
        ],
    };

    let build = nanos(
        "build, per string".to_owned(),
        figure("voussoir", |strings| {
            shortest(|| index_of(&strings.list)) / strings.list.len() as f64
        }),
        vec![figure("fst", |strings| {
            shortest(|| peers::fst_of(&strings.list)) / strings.list.len() as f64
        })],
    );

    let open = nanos(
        "open".to_owned(),
        figure("voussoir", |strings| {
            shortest(|| Index::from_bytes(strings.index().as_bytes()).map(drop))
        }),
        vec![figure("fst", |strings| {
            shortest(|| fst::Map::new(strings.fst().as_fst().as_bytes()).map(drop))
        })],
    );

    [memory.into(), build, open]
}

/// Measures the time to change a string's weight in a `Suggester`.
fn changes(strings: &Arc<Strings>) -> Case {
    let strings = Arc::clone(strings);
    let suggester = Figure::new("voussoir", move || {
        let some = shuffled(&strings.list, 20);
        let suggester = Suggester::new(strings.index().clone());
        let start = Instant::now();
        for (text, weight) in &some {
            suggester.upsert(text, weight + 1).expect("short strings");
        }
        start.elapsed().as_nanos() as f64 / some.len() as f64
    });
    nanos("suggester, upsert".to_owned(), suggester, Vec::new())
}

/// Measures fuzzy completion of prefixes, half of which contain typos. Also computes the share of
/// real misspellings that are not found.
fn typos(strings: &Arc<Strings>, errors: u8) -> Vec<Case> {
    let lengths = if errors == 1 { 3..=8 } else { 5..=12 };
    let queries: Vec<String> =
        lengths
            .flat_map(|length| data::prefixes(&strings.list, length, 40).into_iter().enumerate())
            .map(|(at, prefix)| {
                if at % 2 == 0 { data::misspell(&prefix, errors.into(), at as u64) } else { prefix }
            })
            .collect();

    let fuzzy = Fuzzy::edits(errors);
    let search = |name, fuzzy| {
        strings.latency_of(name, errors.into(), queries.clone(), move |strings, query| {
            texts(strings.index().complete(query).fuzzy(fuzzy))
        })
    };
    let builder = LevenshteinAutomatonBuilder::new(errors, true);
    let peer = strings.latency_of(
        "fst + levenshtein_automata",
        errors.into(),
        queries.clone(),
        move |strings, query| peers::fst_top(strings.fst(), Similar::new(&builder, query)),
    );

    let name = if errors == 1 { "1 typing error" } else { "2 typing errors" };
    let mut cases = Vec::from(mean_and_p99(name, &search("voussoir, fuzzy", fuzzy), &[]));
    let by_weight = search("voussoir, fuzzy by weight", fuzzy.by_weight());
    cases.extend(mean_and_p99(&format!("{name}, by weight"), &by_weight, &[peer]));

    let strings = Arc::clone(strings);
    cases.push(
        Computed {
            name: format!("misspellings not found, {name}"),
            unit: Unit::Percent,
            ours: Figure::new("voussoir", move || not_found(strings.directory.as_ref(), fuzzy)),
            peers: Vec::new(),
        }
        .into(),
    );
    cases
}

/// Returns the percentage of misspellings whose correct word is not among the ten best suggestions.
/// Misspellings of words that are not in the dictionary are ignored.
fn not_found(directory: Option<&PathBuf>, fuzzy: Fuzzy) -> f64 {
    let words = read(directory, "english-words-phrases.tsv.zst");
    let pairs = directory
        .and_then(|path| data::read_text(&path.join("misspellings-wikipedia.tsv.zst")).ok());
    let (Some(words), Some(pairs)) = (words, pairs) else { return f64::NAN };

    let index = index_of(&words);
    let mut all = 0_u32;
    let mut missed = 0_u32;
    for (typed, meant) in pairs.lines().filter_map(|line| line.split_once('\t')) {
        let meant: Vec<&str> = meant.split('|').filter(|text| index.get(text).is_some()).collect();
        if !meant.is_empty() {
            let found = texts(index.complete(typed).fuzzy(fuzzy));
            all += 1;
            missed += u32::from(!found.iter().any(|text| meant.contains(&text.as_str())));
        }
    }

    100.0 * f64::from(missed) / f64::from(all.max(1))
}

/// Measures searches for `count` words in any order, the last of which is unfinished.
fn words(strings: &Arc<Strings>, count: usize) -> Case {
    let phrases = read(strings.directory.as_ref(), "phrases-trec05.tsv.zst").unwrap_or_else(|| {
        let phrase = |chunk: &[Weighted]| {
            let words: Vec<&str> = chunk.iter().map(|(text, _)| text.as_str()).collect();
            (words.join(" "), chunk[0].1)
        };
        strings.list.chunks(3).map(phrase).collect()
    });

    let queries = phrases
        .iter()
        .filter(|(text, _)| text.split(' ').count() >= count)
        .step_by(31)
        .take(500)
        .map(|(text, _)| {
            let mut words: Vec<&str> = text.split(' ').take(count).collect();
            words.reverse();
            let last: Vec<char> = words.pop().unwrap_or_default().chars().collect();
            let half: String = last[..last.len().div_ceil(2)].iter().collect();
            format!("{} {half}", words.join(" "))
        })
        .collect();

    let index = OnceLock::new();
    let ours = strings.latency_of("voussoir, words", count, queries, move |_, query| {
        let index: &Index = index.get_or_init(|| {
            let mut builder = Index::builder().terms(true);
            for (text, weight) in &phrases {
                builder.add(text, *weight).expect("short strings");
            }
            builder.build().expect("few strings")
        });
        texts(index.search(query))
    });
    nanos(format!("{count} words, mean"), ours.mean(), Vec::new())
}
