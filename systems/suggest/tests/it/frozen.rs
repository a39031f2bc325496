//! What a release has stored keeps opening. The samples are in `systems/testing/frozen`.

use std::fs;

use reqwest::Client;
use serde_json::json;
use testing::frozen::{Sample, check_store};
use testing::ok;

use crate::{PROGRAM, suggest};

#[tokio::test]
async fn a_sqlite_store_opens() {
    check_store(PROGRAM, "suggest/sqlite-1").await;
}

#[tokio::test]
async fn a_postgres_backup_opens() {
    check_store(PROGRAM, "suggest/postgres-1").await;
}

#[tokio::test]
async fn blocks_and_searches_with_signs_open() {
    check_store(PROGRAM, "suggest/sqlite-2").await;
}

/// The sample has a block of `c++` in the form of `c`. PowerShell has saved the key again.
#[tokio::test]
async fn a_block_that_was_stored_without_its_signs_can_be_removed() {
    let sample = Sample::unpack("suggest/sqlite-1").await.unwrap();
    let file = sample.data().directory().join("key");
    let key = fs::read_to_string(&file).unwrap();
    let text = format!("\u{feff}{key}\r\n");
    fs::write(file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
    let node = sample.resume(PROGRAM, &[]).await;
    assert!(suggest(&node, "vitamin").await.is_empty());

    // The hash does not say whether `c` or `c++` was blocked, so only `c` lifts the block.
    let unblock = |text| ok(Client::new().post(node.url("/unblock")).bearer_auth(&key).body(text));
    assert_eq!(unblock("c++").await, json!({ "changed": false, "hidden": true }));
    assert!(suggest(&node, "vitamin").await.is_empty());

    assert_eq!(unblock("c").await["changed"], true);
    assert_eq!(suggest(&node, "vitamin").await, ["zebra vitamin c"]);
}
