//! Streams of in-app messages.

use std::time::Duration;

use common::db::sql;
use futures_util::future::join_all;
use reqwest::Response;
use serde_json::json;
use testing::eventually;
use tokio::time::timeout;

use crate::support::System;

const PATIENCE: Duration = Duration::from_secs(90);

#[tokio::test]
async fn the_since_parameter_selects_messages_by_time_or_only_the_latest_one() {
    let system = System::start("", &[]).await;
    system.send("app", 3, 0..20).await;

    for (since, count) in
        [("1h", 20), ("9223372036854776s", 20), ("1", 20), ("99999999999", 0), ("latest", 1)]
    {
        assert_eq!(system.inbox(since).await.len(), count, "since {since}");
    }
}

#[tokio::test]
async fn revoking_an_accounts_tokens_closes_only_that_accounts_streams() {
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

/// Reads at least `count` more messages from a stream of the `/raw` endpoint, and returns them.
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
async fn old_messages_are_deleted_except_for_the_newest_and_the_unsent() {
    let mut system = System::start("", &[]).await;
    let old = sql!(
        "with recursive numbers(n) as
             (select 1001 union all select n + 1 from numbers where n < 2100)
         insert into deliveries(id, channel, recipient, type, priority, title, text, tags,
             at, state, seq)
         select 'e' || n, 'app', :user, 'old', 3, '', '', '', 0,
             case n when 1001 then 'held' else 'sent' end, n
         from numbers",
        user = system.user
    );
    system.db().await.execute(old).await.unwrap();

    // Restart the node, because old messages are deleted at startup. That keeps the newest 1,000 of
    // the 1,100 messages, plus the one older message that is still unsent.
    system.crash();
    eventually("99 are deleted", async || system.inbox("all").await.len() == 1001).await;
}
