use std::time::Duration;

use testing::{Data, Load, Program, is_long, load};

use crate::{code, example, start};

/// Measures a load of ten redirects for each new link, as in the README's requirements. To see the
/// numbers, run:
///
/// ```sh
/// VOUSSOIR_LONG=1 cargo test --release -p shortener --test shortener scale -- --nocapture --test-threads 1
/// ```
#[tokio::test(flavor = "multi_thread")]
async fn p99_latency_stays_below_100_ms_while_links_are_created_and_visited() {
    let node = start(&Data::new(), &[]);
    let mut codes = Vec::new();
    for link in 0..500 {
        codes.push(code(&node, example(&link.to_string())).await);
    }

    let read = |number: usize| {
        ("GET", format!("/{}", codes[number * number % codes.len()]), String::new())
    };
    let reads = measure(&node, read).await;
    println!("redirects alone: {reads}");

    let mixed = measure(&node, |number| {
        let body = example(&number.to_string()).to_string();
        if number.is_multiple_of(11) { ("POST", "/shorten".to_owned(), body) } else { read(number) }
    });
    let mixed = mixed.await;
    println!("ten redirects per new link: {mixed}");

    assert_eq!(reads.failures + mixed.failures, 0);
    // Without optimization, 32 connections saturate the node, and the latency only shows how busy
    // the machine is.
    if cfg!(debug_assertions) {
        return testing::skip("the latency limit needs a release build");
    }
    assert!(mixed.p99 < Duration::from_millis(100), "{mixed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_clients_create_links_in_one_sqlite_file_without_failures() {
    let data = Data::local();
    let node = start(&data, &[]);

    let create =
        |number| ("POST", "/shorten".to_owned(), example(&format!("{number:095}")).to_string());
    let links = measure(&node, create).await;
    node.stop();

    let bytes =
        data.directory().join("shortener.db").metadata().unwrap().len() / links.responses as u64;
    println!("new links of 115 characters: {links}, {bytes} bytes each");
    assert_eq!(links.failures, 0);
}

/// Sends the requests that `request` generates to the node, and measures the node's performance.
/// Afterward, waits until the node is idle, so that the CPU time includes storing the queued
/// clicks.
async fn measure(
    node: &Program,
    request: impl Fn(usize) -> (&'static str, String, String) + Sync,
) -> Load {
    let seconds = if is_long() { 20 } else { 2 };
    let start = node.cpu();
    let mut load = load(node, 32, Duration::from_secs(seconds), request).await;

    for _ in 0..20 {
        let before = load.cpu;
        tokio::time::sleep(Duration::from_secs(1)).await;
        load.cpu = node.cpu().saturating_sub(start);
        if load.cpu <= before + Duration::from_millis(20) {
            break;
        }
    }
    load
}
