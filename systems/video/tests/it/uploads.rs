//! Tests the tus protocol for resumable uploads, and the limits on uploads.

use std::time::{Duration, Instant};

use common::db::sql;
use futures_util::future::join_all;
use testing::{Data, eventually, ok, status};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{
    NO_WORKER, User, http, names_below, new_data, objects, open_db, send_raw, start,
};

/// Returns the concatenated parts of an upload from the object store.
pub(crate) async fn original(data: &Data, id: &str) -> Vec<u8> {
    let mut names = names_below(data, &format!("uploads/{id}")).await;
    names.sort_by_key(|name| name.split(['/', '-']).nth(2).unwrap().parse::<u64>().unwrap());
    let objects = objects(data);
    let mut original = Vec::new();
    for name in names {
        // Skip an object that has disappeared since we listed it. When two requests upload the same
        // part, the one that loses the race deletes its object.
        original.extend_from_slice(&objects.get(&name).await.unwrap_or_default());
    }
    original
}

#[tokio::test]
async fn an_interrupted_upload_resumes_on_another_node_after_the_last_received_byte() {
    let data = new_data();
    let first = start(&data, &NO_WORKER);
    let second = start(&data, &NO_WORKER);
    let ada = User::new(&first, "ada").await;
    let file: Vec<_> = (0..9_usize << 20).map(|at| (at % 251) as u8).collect();
    let sent = 8_500_000;
    let id = ada.create("Large", file.len()).await;
    let head = ada.patch_head(&id, &format!("content-length: {}", file.len()));
    send_raw(&first, &head).await.write_all(&file[..sent]).await.unwrap();

    let ada = ada.at(&second);
    eventually("the bytes are stored", async || ada.offset(&id).await == sent).await;
    assert_eq!(status(ada.patch(&id, sent, &file[sent..])).await, 204);
    assert_eq!(ada.video(&id).await["state"], "waiting");
    assert!(original(&data, &id).await == file);
}

/// The test opens six connections that stop sending in the middle of an upload, and that the server
/// would only close after 30 s. A user gets only four upload buffers, so this also checks that a
/// silent connection does not keep its buffer.
#[tokio::test]
async fn an_upload_whose_connection_goes_silent_resumes_where_it_stopped() {
    let data = new_data();
    let nodes = [start(&data, &NO_WORKER), start(&data, &NO_WORKER)];
    let ada = User::new(&nodes[0], "ada").await;
    let file: Vec<_> = (0..6_000_000_usize).map(|at| (at % 251) as u8).collect();

    let resume = async |sent: usize| {
        let id = ada.create("Phone", file.len()).await;
        let head = ada.patch_head(&id, &format!("content-length: {}", file.len()));
        let mut silent = send_raw(&nodes[0], &head).await;
        silent.write_all(&file[..sent]).await.unwrap();

        let start = Instant::now();
        let ada = ada.at(&nodes[sent % 2]);
        eventually("the bytes are stored", async || ada.offset(&id).await == sent).await;
        assert!(start.elapsed() < Duration::from_secs(29), "they were stored by the timeout");

        assert_eq!(status(ada.patch(&id, sent, &file[sent..])).await, 204);
        assert!(original(&data, &id).await == file);
        silent
    };
    join_all([1, 1000, 70_001, 4 << 20, 5_000_000, 5_999_999].map(resume)).await;
}

#[tokio::test]
async fn only_one_of_several_concurrent_patches_at_the_same_offset_succeeds() {
    let data = new_data();
    let node = start(&data, &NO_WORKER);
    let ada = User::new(&node, "ada").await;
    let id = ada.create("Race", 100).await;
    let bodies = [&b"a"[..], b"bb", b"ccc", b"dddd"];
    let statuses = join_all(bodies.map(|body| status(ada.patch(&id, 0, body)))).await;
    let length = ada.offset(&id).await;
    assert_eq!(statuses, bodies.map(|body| if body.len() == length { 204 } else { 409 }));
    assert_eq!(original(&data, &id).await, bodies[length - 1]);
}

#[tokio::test]
async fn an_invalid_upload_request_changes_nothing_and_the_error_names_the_field() {
    let node = start(&new_data(), &["--workers", "0", "--quota", "1MB"]);
    let ada = User::new(&node, "ada").await;
    let id = ada.create("Cat", 10).await;

    let create = |length| ada.request("POST /uploads").header("upload-length", length);
    let patch = format!("PATCH /uploads/{id}");
    for (request, expected, field) in [
        (http().post(node.url("/uploads")), 412, "Tus-Resumable"),
        (create("0"), 422, "Upload-Length"),
        (create("-1"), 422, "Upload-Length"),
        (create("99999999999999999999"), 422, "Upload-Length"),
        (create("9223372036854775807"), 413, "1000000 bytes"),
        (create("1").header("upload-metadata", "title ???"), 422, "Upload-Metadata"),
        (create("1").header("upload-metadata", "a".repeat(4097)), 422, "4096"),
        (ada.creation(&"a".repeat(256), 1), 422, "255"),
        (ada.creation("a\0b", 1), 422, "title"),
        (ada.request(&patch).header("upload-offset", 0).body("a"), 415, "Content-Type"),
        (ada.patch(&id, 3, b"a"), 409, "Upload-Offset"),
        (ada.patch(&id, 0, &[0; 11]), 413, "Upload-Length"),
        (ada.patch("%00", 0, b"a"), 400, "id"),
    ] {
        let response = request.send().await.unwrap();
        let status = response.status();
        let text = response.text().await.unwrap();
        assert!(status == expected && text.contains(field), "{status} {text}, expected {field}");
    }

    let chunks = "b\r\n0123456789!\r\n0\r\n\r\n";
    let request = ada.patch_head(&id, "transfer-encoding: chunked") + chunks;
    let mut line = [0; 12];
    send_raw(&node, &request).await.read_exact(&mut line).await.unwrap();
    assert_eq!(&line, b"HTTP/1.1 413");

    assert_eq!(ada.offset(&id).await, 0);
    let unfinished = ok(ada.request("GET /unfinished")).await;
    assert_eq!(unfinished.as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn concurrent_uploads_cannot_exceed_the_quota_and_a_deletion_frees_it() {
    let node = start(&new_data(), &["--workers", "0", "--quota", "1MB"]);
    let ada = User::new(&node, "ada").await;
    let id = ada.create("First", 400_000).await;
    let mut statuses = join_all((0..8).map(|_| status(ada.creation("More", 400_000)))).await;
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 413, 413, 413, 413, 413, 413, 413]);
    assert_eq!(status(ada.request(&format!("DELETE /uploads/{id}"))).await, 204);
    assert_eq!(status(ada.creation("Again", 400_000)).await, 201);
}

#[tokio::test]
async fn a_user_has_at_most_20_unfinished_videos() {
    let node = start(&new_data(), &NO_WORKER);
    let ada = User::new(&node, "ada").await;
    for _ in 0..20 {
        ada.create("One", 1).await;
    }
    assert_eq!(status(ada.creation("More", 1)).await, 409);
    User::new(&node, "bob").await.create("Other", 1).await;
}

#[tokio::test]
async fn an_upload_with_too_many_tiny_parts_gets_422_but_can_still_send_its_last_part() {
    let data = new_data();
    let node = start(&data, &NO_WORKER);
    let ada = User::new(&node, "ada").await;
    let id = ada.create("Crumbs", 1000).await;
    open_db(&data).await.execute(sql!("update uploads set parts = 99")).await.unwrap();

    assert_eq!(status(ada.patch(&id, 0, b"a")).await, 204);
    assert_eq!(status(ada.patch(&id, 1, b"a")).await, 422);
    assert_eq!(status(ada.patch(&id, 1, &[0; 999])).await, 204);
}
