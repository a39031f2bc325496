use std::fmt::Write;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;
use testing::{Data, Load, Program, is_long, load, until};

use crate::{command, start, suggest, users_search};

/// The phrases that come with the program.
const WORDS: &str = include_str!("../../words/words.tsv");

/// Returns a generator of the queries that users type. A query is the first one to eight letters of
/// a phrase, and a few queries have two letters swapped. Popular phrases are chosen more often.
fn typed(text: &str) -> impl Fn(usize) -> String + use<> {
    let mut sum = 0.0;
    let phrases = text.lines().map(|line| {
        let (phrase, popularity) = line.split_once('\t').unwrap();
        sum += popularity.parse::<f64>().unwrap().sqrt();
        (sum, phrase.chars().take(8).collect::<Vec<_>>())
    });
    let phrases: Vec<_> = phrases.collect();

    move |number| {
        // Multiples of the golden ratio are spread evenly, so they can stand in for random numbers.
        let at = sum * (number as f64 * 0.618_033_988_749_895).fract();
        let (_, phrase) = &phrases[phrases.partition_point(|(sum, _)| *sum < at)];
        let mut letters = phrase[..phrase.len().min(1 + number % 8)].to_vec();
        if number.is_multiple_of(10) && letters.len() > 3 {
            letters.swap(1, 2);
        }

        let mut query = String::new();
        for byte in String::from_iter(letters).bytes() {
            write!(query, "%{byte:02x}").unwrap();
        }
        query
    }
}

/// Prints the measurements that the README refers to. To use another file of phrases, set the
/// environment variable `WORDS` to its path. Run the test with:
///
/// ```sh
/// VOUSSOIR_LONG=1 cargo test --release -p suggest --test suggest scale -- --nocapture --test-threads 1
/// ```
#[tokio::test(flavor = "multi_thread")]
async fn no_completion_request_fails_while_the_index_is_rebuilt_every_second() {
    if !is_long() {
        return testing::skip("only with VOUSSOIR_LONG, because it measures");
    }

    let time = Duration::from_secs(20);
    let file = std::env::var("WORDS").ok();
    let mut options = vec!["--limit", "unlimited"];
    options.extend(file.iter().flat_map(|file| ["--words", file]));
    let node = start(&Data::new(), &options);
    let typed = typed(&file.map_or(WORDS.to_owned(), |file| fs::read_to_string(file).unwrap()));
    let request = |number| ("GET", format!("/suggest?q={}", typed(number)), String::new());

    let alone = load(&node, 32, time, request).await;
    println!("completions: {alone}");

    let done = AtomicBool::new(false);
    let changes = async {
        while !done.load(Ordering::Relaxed) {
            assert_eq!(command(&node, "/rebuild", "").await, 200);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let completions = async {
        let load = load(&node, 32, time, request).await;
        done.store(true, Ordering::Relaxed);
        load
    };
    let (swapped, ()) = tokio::join!(completions, changes);
    println!("completions with a new index each second: {swapped}");

    // Turn the digits into letters, because the service treats a number with six or more digits as
    // private, like a phone number, and would not store the search.
    let phrase = |number: usize| {
        number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'a')).collect()
    };
    let body = |phrase: String| json!({ "q": phrase }).to_string();
    let search = |number| ("POST", "/search".to_owned(), body(phrase(number)));
    let searches = load(&node, 64, time, search).await;
    println!("searches: {searches}");

    assert_eq!(alone.failures + swapped.failures + searches.failures, 0);
}

/// Starts a node with `size` equally popular phrases of three words each, like the product names in
/// a catalog.
fn catalog(data: &Data, size: usize) -> (Program, Vec<String>) {
    let words = WORDS.lines().filter_map(|line| line.split('\t').next());
    let words: Vec<_> = words.filter(|word| word.bytes().all(|c| c.is_ascii_lowercase())).collect();
    let phrase =
        |n: usize| [n, 17 * (n / words.len()), n * n % 99_991].map(|n| words[n % words.len()]);
    let phrases: Vec<_> = (0..size).map(|n| phrase(n).join(" ")).collect();

    let file = data.directory().join("words");
    fs::write(&file, phrases.join("\t1\n") + "\t1").unwrap();
    (start(data, &["--words", file.to_str().unwrap()]), phrases)
}

/// Runs a load test on a catalog of `size` phrases. Each request contains the first 0 to 15 letters
/// of a phrase as its query, and a history of 20 recent searches. Some of the queries have a typo.
async fn type_phrases(size: usize, seconds: u64) -> Load {
    let (node, phrases) = catalog(&Data::local(), size);
    assert_eq!(command(&node, "/block", "quokka").await, 200);

    let request = |number: usize| {
        let recent: Vec<_> = (0..20).map(|n| &phrases[(number + n) * 7_919 % size]).collect();
        let mut letters: Vec<_> = recent[0].chars().take(number % 16).collect();
        if let (0, [_, .., a, b, _]) = (number % 11, &mut letters[..]) {
            std::mem::swap(a, b);
        }
        let body = json!({ "q": String::from_iter(letters), "recent": recent });
        ("POST", "/complete".to_owned(), body.to_string())
    };

    let load = load(&node, 31, Duration::from_secs(seconds), request).await;
    println!("{size} phrases of equal popularity: {load}, {} MB", node.peak_memory() >> 20);
    assert_eq!(load.failures, 0);
    load
}

/// Compares the throughput per CPU second, which depends little on what else runs on the machine.
#[tokio::test(flavor = "multi_thread")]
async fn completions_stay_fast_with_many_equally_popular_phrases() {
    let few = type_phrases(200, 2).await;
    let many = type_phrases(40_000, 2).await;
    assert!(many.per_core() > few.per_core() / 4.0, "{few}, but {many}");

    if is_long() {
        let all = type_phrases(500_000, 20).await;
        assert!(all.p99 < Duration::from_millis(100) && all.per_core() >= 5_000.0, "{all}");
    } else {
        testing::skip("the limits for 500,000 phrases need VOUSSOIR_LONG=1");
    }
}

#[tokio::test]
async fn new_phrases_reach_another_node_within_a_second() {
    if !is_long() {
        return testing::skip("only with VOUSSOIR_LONG, because it needs a quiet machine");
    }

    let data = Data::new();
    let nodes = [(); 2].map(|()| start(&data, &[]));
    let mut slowest = Duration::ZERO;

    for phrase in (0..20).map(|number| format!("quokka {number}")) {
        users_search(&nodes[0], 0..5, &phrase).await;
        let start = Instant::now();
        until("the phrase arrives", async || suggest(&nodes[1], &phrase).await.contains(&phrase))
            .await;
        slowest = slowest.max(start.elapsed());
    }

    println!("the slowest of 20 new phrases reached another node after {slowest:.0?}");
    assert!(slowest < Duration::from_secs(1));
}
