//! Push messages for people who are offline.

use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode};
use axum::{Json, Router, routing::post};
use common::Shutdown;
use parking_lot::Mutex;
use serde_json::{Value, json};
use testing::{Data, Program, until};

use crate::socket::Socket;
use crate::support::{CHAT, new_group, start};

const TOKEN: &str = "a-token-of-the-service-chat";

/// Starts a server that records events and always answers with one status. Returns its URL and the requests.
async fn notify(status: StatusCode) -> (String, Arc<Mutex<Vec<(HeaderMap, Value)>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&requests);
    let record = async move |headers: HeaderMap, Json(event): Json<Value>| {
        seen.lock().push((headers, event));
        status
    };
    let app = Router::new().route("/events", post(record));
    let server = common::Server::new(&common::ServerOptions::unlimited());
    let server = server.start(([127, 0, 0, 1], 0).into(), app, Shutdown::default()).await;
    (format!("http://{}", server.unwrap().address()), requests)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_message_is_repeated_with_its_key_until_the_message_is_delivered() {
    let (url, requests) = notify(StatusCode::SERVICE_UNAVAILABLE).await;
    let data = Data::new();
    let node = start(&data, &["--notify", &url, "--notify-token", TOKEN, "--notify-after", "0s"]);
    let (id, [ada, bob, _]) = new_group(&node).await;
    let mut reader = Socket::of(&node, &bob).await;
    Socket::of(&node, &ada).await.say(&id, "hello").await;
    reader.mark_read(&id, 1).await;

    let keys_of = |name: &str| -> Vec<_> {
        let requests = requests.lock();
        let own = requests.iter().filter(|(_, event)| event["person"] == name);
        own.map(|(headers, _)| headers["idempotency-key"].clone()).collect()
    };
    until("the third attempt", async || keys_of("p2").len() == 3).await;
    assert!(keys_of("p2").iter().all(|key| *key == keys_of("p2")[0]));
    assert!(keys_of("p0").is_empty() && keys_of("p1").len() < 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_reaches_notify_with_its_trace_after_a_crash() {
    const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
    let (data, traceparent) = (Data::new(), format!("00-{TRACE}-00f067aa0ba902b7-01"));
    let mut node = start(&data, &["--notify", "http://127.0.0.1:1", "--notify-token", TOKEN]);
    let (id, [ada, _]) = new_group(&node).await;
    let mut socket = Socket::open(&node.url(""), &[("traceparent", &traceparent)]).await.unwrap();
    socket.try_call("connect", json!({ "token": ada.token })).await.unwrap();
    socket.say(&id, "hello").await;
    node.kill();

    let (url, requests) = notify(StatusCode::ACCEPTED).await;
    let log = data.folder().join("log");
    let command = ["sh", "-c", r#"RUST_LOG=info exec "$@" 2>"$0""#, log.to_str().unwrap(), CHAT];
    let _node =
        Program::start_command(&command, &data, &["--notify", &url, "--notify-token", TOKEN]);
    until("the log has the trace", async || std::fs::read_to_string(&log).unwrap().contains(TRACE))
        .await;
    let [(headers, event)] = requests.lock().clone().try_into().unwrap();
    assert_eq!(headers["traceparent"], traceparent);
    assert_eq!(headers["authorization"], format!("Bearer {TOKEN}"));
    assert_eq!(
        event,
        json!({ "type": "message", "person": "p1", "data": { "title": "p0", "message": "hello" } })
    );
}
