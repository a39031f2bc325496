//! Tests service discovery with a second shortener node that starts, stops, and crashes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testing::{Data, Program, eventually, ok, status, until};

use crate::support::{ARCADE, Arcade};

/// Returns what the gateway knows about a node.
async fn upstream(arcade: &Arcade, node: &str) -> Option<Value> {
    let all = ok(arcade.http.get(arcade.console("/upstreams"))).await;
    all.as_array()?
        .iter()
        .find(|it| Some(&node["http://".len()..]) == it["address"].as_str())
        .cloned()
}

/// Waits until a node that has just started answers requests from the gateway, and returns its
/// upstream id.
async fn gets_requests(arcade: &Arcade, node: &Program) -> Value {
    let start = Instant::now();
    let url = node.url("");
    let has_answered = async |count| {
        let calls = upstream(arcade, &url).await.unwrap_or_default()["calls"].take();
        calls["requests"].as_u64() > calls["failures"].as_u64().map(|failures| failures + count)
    };

    until("the node gets a request", async || has_answered(0).await).await;
    println!("the node got requests after {:?}", start.elapsed());
    assert!(start.elapsed() < Duration::from_secs(2));

    until("the node has load", async || has_answered(100).await).await;
    upstream(arcade, &url).await.unwrap()["id"].take()
}

/// Returns the README's command for starting a second node, adapted to this test's directory,
/// program, and ports.
fn readme_command(arcade: &Arcade) -> String {
    let (_, section) = include_str!("../../README.md").split_once("## Several nodes").unwrap();
    let block = section.split("```").nth(1).unwrap().strip_prefix("sh\n").unwrap();

    let command = block
        .replace("cargo run --release -p shortener --", r#"ARCADE_SYSTEM=shortener "$0" "$@""#)
        .replace("--listen 127.0.0.1:7101", "")
        .replace("data/arcade", arcade.path("arcade").to_str().unwrap())
        .replace("http://127.0.0.1:9090", &arcade.console(""));
    format!("exec env {command}")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_get_request_fails_while_a_second_node_starts_stops_and_crashes() {
    let arcade = Arc::new(Arcade::start(&[]).await);
    let shorten = arcade.request("shortener", "POST /shorten");
    let link = ok(shorten.json(&json!({ "url": "https://example.com/" }))).await;
    let visit = format!("GET /{}", link["code"].as_str().unwrap());

    let is_done = Arc::new(AtomicBool::new(false));
    let clients = [(); 8].map(|()| {
        let arcade = Arc::clone(&arcade);
        let is_done = Arc::clone(&is_done);
        let visit = visit.clone();
        tokio::spawn(async move {
            let mut requests = 0;
            while !is_done.load(Relaxed) {
                assert_eq!(status(arcade.request("shortener", &visit)).await, 302);
                requests += 1;
            }
            requests
        })
    });

    let script = readme_command(&arcade);
    let command = ["sh", "-c", &script, ARCADE];
    let start = || Program::start_command(&command, &Data::without_options(), &[]);

    let node = start();
    gets_requests(&arcade, &node).await;
    let links = arcade.http.get(node.url("/rest/v3/short-urls"));
    ok(links.header("x-api-key", arcade.secret("api-key"))).await;

    let url = node.url("");
    node.stop();
    assert_eq!(upstream(&arcade, &url).await, None);
    let metrics = arcade.http.get(arcade.console("/metrics")).send().await.unwrap();
    let metrics = metrics.text().await.unwrap();
    assert!(metrics.contains("gateway_retries_total 0\n"), "a stop needs no retry:\n{metrics}");

    let mut node = start();
    let first = gets_requests(&arcade, &node).await;
    node.kill();
    let url = node.url("");
    let state = async || upstream(&arcade, &url).await.unwrap_or_default()["state"].take();
    until("the gateway avoids the node", async || state().await != "healthy").await;
    node.restart();
    assert_ne!(gets_requests(&arcade, &node).await, first);
    node.kill();
    eventually("the lease ends", async || state().await.is_null()).await;

    is_done.store(true, Relaxed);
    let requests: u64 = futures_util::future::try_join_all(clients).await.unwrap().iter().sum();
    println!("all of {requests} requests succeeded");
}
