//! Streams of in-app messages.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use testing::eventually;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;
use tokio::time::timeout;

use crate::system::System;

#[tokio::test]
async fn a_reader_that_reconnects_gets_each_message_once_and_in_order() {
    let system = System::start("", &[]).await;
    let read = async {
        let mut read = Vec::<Value>::new();
        while read.len() < 100 {
            let since = read.last().map_or("all", |last| last["id"].as_str().unwrap());
            let request = system.request(&format!("GET /NAME/json?since={since}"));
            let (mut stream, mut lines) = (request.send().await.unwrap(), String::new());
            while lines.matches('\n').count() < 6 {
                lines += str::from_utf8(&stream.chunk().await.unwrap().unwrap()).unwrap();
            }
            let events = lines.lines().take(6).map(|line| line.parse::<Value>().unwrap());
            read.extend(events.filter(|event| event["event"] == "message"));
        }
        read
    };
    let (read, ()) =
        tokio::join!(timeout(Duration::from_secs(90), read), system.send("app", 3, 0..100));
    assert_eq!(read.unwrap(), system.inbox("all").await);
    for (since, count) in
        [("1h", 100), ("9223372036854776s", 100), ("1", 100), ("99999999999", 0), ("latest", 1)]
    {
        assert_eq!(system.inbox(since).await.len(), count, "since {since}");
    }
}

#[tokio::test]
async fn streams_are_limited_and_end_when_their_token_is_revoked() {
    let system = System::start("", &[]).await;
    let streams = join_all((0..62).map(|_| system.request("GET /NAME/sse").send())).await;
    let open: Vec<_> = streams.into_iter().flatten().filter(|it| it.status() == 200).collect();
    assert_eq!(open.len(), 30 * system.nodes.len());
    system.ok("DELETE /account/tokens", json!(null)).await;
    timeout(Duration::from_secs(60), join_all(open.into_iter().map(reqwest::Response::text)))
        .await
        .unwrap();
}

#[tokio::test]
async fn clients_that_neither_read_nor_finish_delay_nobody() {
    let mut system = System::start("", &[]).await;
    let mut stuck = Vec::new();
    for (line, length) in [(format!("GET /{}/json", system.person), 0), ("POST /events".into(), 99)]
    {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(1024).unwrap();
        let address = system.nodes[0].url("").replace("http://", "");
        let mut stream = socket.connect(address.parse().unwrap()).await.unwrap();
        let token = &system.operator_token;
        let head = format!(
            "{line} HTTP/1.1\r\nauthorization: Bearer {token}\r\ncontent-length: {length}\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        stuck.push(stream);
    }
    // Each takes 24 KB as JSON, so together they exceed the buffers of a socket.
    let large = json!({ "topic": system.person, "message": "\u{1}".repeat(4000) });
    for _ in 0..10 {
        join_all((0..25).map(|_| system.ok("POST /", large.clone()))).await;
    }
    system.settle().await;
    assert_eq!(system.inbox("all").await.len(), 250);
    system.nodes.remove(0).stop();
}

#[tokio::test]
async fn old_messages_are_deleted_except_for_the_newest_and_the_unsent() {
    let mut system = System::start("", &[]).await;
    let old = "with recursive numbers(n) as (select 1001 union all select n + 1 from numbers where n < 2100) \
               insert into deliveries(id, channel, person, type, priority, title, text, tags, at, state, seq) \
               select 'e' || n, 'app', $1, 'old', 3, '', '', '', 0, \
                   case n when 1001 then 'held' else 'sent' end, n from numbers";
    sqlx::query(old).bind(&system.person).execute(&system.database().await).await.unwrap();
    system.crash();
    eventually("99 are deleted", async || system.inbox("all").await.len() == 1001).await;
}

#[tokio::test]
async fn empty_fields_of_ntfy_count_as_missing() {
    let system = System::start("", &[]).await;
    let message = json!({ "topic": system.person, "priority": 0, "delay": "", "attach": null });
    let sent = system.ok("POST /?tags=a,,b", message).await;
    assert_eq!((&sent["priority"], &sent["tags"]), (&json!(3), &json!(["a", "b"])));
}
