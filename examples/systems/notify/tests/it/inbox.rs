//! Streams of in-app messages.

use std::time::Duration;

use common::db::sql;
use futures_util::future::join_all;
use reqwest::Response;
use serde_json::{Value, json};
use testing::eventually;
use tokio::time::timeout;

use crate::support::System;

const PATIENCE: Duration = Duration::from_secs(90);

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
    let (read, ()) = tokio::join!(timeout(PATIENCE, read), system.send("app", 3, 0..100));
    assert_eq!(read.unwrap(), system.inbox("all").await);
    for (since, count) in
        [("1h", 100), ("9223372036854776s", 100), ("1", 100), ("99999999999", 0), ("latest", 1)]
    {
        assert_eq!(system.inbox(since).await.len(), count, "since {since}");
    }
}

#[tokio::test]
async fn only_the_streams_of_a_revoked_account_end() {
    let system = System::start("", &[]).await;
    let eve = system.add_account("eve", "user").await;
    let mut kept = system.request("GET /NAME/raw").send().await.unwrap();
    let revoked = [
        system.anonymous("GET /eve/sse").bearer_auth(&eve).send().await.unwrap(),
        system.anonymous("GET /bob/sse").basic_auth("bob", Some("secret")).send().await.unwrap(),
    ];
    for name in ["eve", "bob"] {
        system.ok(&format!("DELETE /accounts/{name}/tokens"), json!(null)).await;
    }

    timeout(PATIENCE, join_all(revoked.map(Response::text))).await.unwrap();
    system.send("app", 3, 0..1).await;
    assert_eq!(next_lines(&mut kept, 1).await, ["<0>"]);
}

/// Returns the next messages of a raw stream.
async fn next_lines(stream: &mut Response, count: usize) -> Vec<String> {
    let mut text = String::new();
    let read = async {
        while text.split_whitespace().count() < count {
            text += str::from_utf8(&stream.chunk().await.unwrap().unwrap()).unwrap();
        }
    };
    timeout(PATIENCE, read).await.unwrap();
    text.split_whitespace().map(String::from).collect()
}

#[tokio::test]
async fn a_stream_misses_nothing_after_lost_commits_and_lost_hints() {
    let system = System::start("", &[]).await;
    let mut stream = system.request("GET /NAME/raw").send().await.unwrap();
    for number in 0..3 {
        system.send("app", 3, number..number + 1).await;
    }
    assert_eq!(next_lines(&mut stream, 3).await, ["<0>", "<1>", "<2>"]);

    // A failover loses two messages, so the next one gets a number that the stream has had.
    let db = system.db().await;
    let lose = sql!("delete from deliveries where seq > 1");
    db.execute_both(lose, sql!("update users set last_seq = 1")).await.unwrap();
    system.send("app", 3, 3..4).await;
    assert_eq!(next_lines(&mut stream, 1).await, ["<3>"]);

    // A node crashes between its commit and its hint.
    let unannounced = sql!(
        "insert into deliveries(id, channel, recipient, type, priority, title, text, tags, at, state, seq)
         values ('e1-app', 'app', :user, 'app', 3, '', '<4>', '', now_ms(), 'sent', 3)",
        user = system.user
    );
    db.execute_both(unannounced, sql!("update users set last_seq = 3")).await.unwrap();
    assert_eq!(next_lines(&mut stream, 1).await, ["<4>"]);
}

#[tokio::test]
async fn old_messages_are_deleted_except_for_the_newest_and_the_unsent() {
    let mut system = System::start("", &[]).await;
    let old = sql!(
        "with recursive numbers(n) as (select 1001 union all select n + 1 from numbers where n < 2100)
         insert into deliveries(id, channel, recipient, type, priority, title, text, tags, at, state, seq)
         select 'e' || n, 'app', :user, 'old', 3, '', '', '', 0, case n when 1001 then 'held' else 'sent' end, n
         from numbers",
        user = system.user
    );
    system.db().await.execute(old).await.unwrap();

    system.crash();
    eventually("99 are deleted", async || system.inbox("all").await.len() == 1001).await;
}
