use std::fmt::Write;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use service_testing::{Data, load};

use crate::{command, start};

/// The phrases that come with the program.
const WORDS: &str = include_str!("../../words/words.tsv");

/// Returns what people type on their way to a phrase: its first one to eight letters, every tenth time
/// with two letters swapped. Popular phrases are more frequent.
fn typed(text: &str) -> impl Fn(usize) -> String + use<> {
    let mut sum = 0.0;
    let phrases = text.lines().map(|line| {
        let (phrase, popularity) = line.split_once('\t').unwrap();
        sum += popularity.parse::<f64>().unwrap().sqrt();
        (sum, phrase.chars().take(8).collect::<Vec<_>>())
    });
    let phrases: Vec<_> = phrases.collect();
    move |number| {
        // Multiples of the golden ratio are spread evenly.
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

/// Prints the numbers of the README. `WORDS` may name another file with phrases:
///
/// ```sh
/// VOUSSOIR_LONG=1 cargo test --release -p suggest --test suggest scale -- --nocapture
/// ```
#[tokio::test(flavor = "multi_thread")]
async fn completions_do_not_wait_for_new_indexes() {
    let time =
        Duration::from_secs(if std::env::var_os("VOUSSOIR_LONG").is_some() { 20 } else { 2 });
    let file = std::env::var("WORDS").ok();
    let options = file.as_ref().map_or(vec![], |file| vec!["--words", file]);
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
    let search = |number| ("GET", format!("/search?q=quokka+{number}"), String::new());
    let searches = load(&node, 64, time, search).await;
    println!("searches: {searches}");
    assert_eq!(alone.failures + swapped.failures + searches.failures, 0);
}
