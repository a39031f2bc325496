//! What a release has stored keeps opening. The samples are in `systems/testing/frozen`.

use serde_json::{Value, json};
use testing::frozen::{Sample, check_store};
use testing::until;

use crate::push::{TOKEN, notify, sent_to};
use crate::socket::Socket;
use crate::support::{CHAT, User};

#[tokio::test]
async fn a_sqlite_store_opens() {
    let Some(subscription) = check("chat/sqlite-1").await else { return };
    assert_eq!(subscription["recovered"], true);
}

/// A restore begins a new epoch, so an app has to reload its history.
#[tokio::test]
async fn a_postgres_backup_opens() {
    let Some(subscription) = check("chat/postgres-1").await else { return };
    assert_eq!(subscription["recoverable"], true);
    assert_ne!(subscription["recovered"], true);
}

/// Checks a sample, including what HTTP does not show. Returns the reply to an app that resumes its
/// subscription after the first message.
async fn check(name: &str) -> Option<Value> {
    let sample = Sample::unpack(name).await?;
    let (url, requests) = notify(async |_| ()).await;
    let node = sample.resume(CHAT, &["--notify", &url, "--notify-token", TOKEN]).await;
    sample.check(&node).await;

    // The first push message was pending, and the second comes from a pending round.
    until("Bob has two push messages", async || sent_to(&requests, "bob").len() == 2).await;
    let pushes = format!("{:?}", sent_to(&requests, "bob"));
    assert!(pushes.contains("a picture") && pushes.contains("in the group"), "{pushes}");

    let ada = User { name: "ada".to_owned(), token: sample.client("token").to_owned() };
    let mut socket = Socket::of(&node, &ada).await;
    let position = json!({ "recover": true, "epoch": sample.client("epoch"), "offset": 1 });
    let subscription = socket.call("subscribe", "ada.bob", position).await;

    let history = socket.call("history", "ada.bob", json!({ "limit": 10 })).await;
    let [first, second] = history["publications"].as_array().unwrap().as_slice() else {
        panic!("expected two messages: {history}");
    };
    assert_eq!(first["info"]["user"], "ada");
    assert_eq!(first["data"], json!({ "client_id": "first", "text": "Grüße 👋" }));
    let url = format!("/conversations/ada.bob/attachments/{}", sample.client("attachment"));
    assert_eq!(second["data"]["attachment"], json!({ "type": "image/png", "url": url }));

    // A retry gets the offset of the stored message.
    let retry = socket.call("publish", "ada.bob", json!({ "data": first["data"] })).await;
    assert_eq!(retry["offset"], 1);
    Some(subscription)
}

#[tokio::test]
async fn a_sqlite_store_keeps_its_runs() {
    let Some(sample) = Sample::unpack("chat/sqlite-2").await else { return };
    let node = sample.resume(CHAT, &[]).await;
    sample.check(&node).await;

    // The first message is from the run of this epoch, and the second from the next run.
    let ada = User { name: "ada".to_owned(), token: sample.client("token").to_owned() };
    let mut socket = Socket::of(&node, &ada).await;
    for (offset, is_known) in [(1, true), (2, false)] {
        let position =
            json!({ "recover": true, "epoch": sample.client("epoch"), "offset": offset });
        assert_eq!(socket.call("subscribe", "ada.bob", position).await["recovered"], is_known);
    }
}

#[tokio::test]
async fn a_postgres_backup_with_runs_opens() {
    check_store(CHAT, "chat/postgres-2").await;
}

#[tokio::test]
async fn a_sqlite_store_knows_which_files_are_cleaned() {
    check_store(CHAT, "chat/sqlite-3").await;
}

#[tokio::test]
async fn a_postgres_backup_knows_which_files_are_cleaned() {
    check_store(CHAT, "chat/postgres-3").await;
}
