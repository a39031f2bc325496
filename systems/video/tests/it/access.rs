//! Access checks that the conformance suite does not cover: an operator who uses another user's
//! ids, cross-site requests, and path traversal.

use serde_json::json;
use testing::{ok, status};

use crate::support::{NO_WORKER, SAMPLE, User, get, http, new_data, start};

#[tokio::test]
async fn only_the_owner_can_see_resume_or_delete_an_upload() {
    let node = start(&new_data(), &NO_WORKER);
    let ada = User::new(&node, "ada").await;
    let bob = User::new(&node, "bob").await;
    // Ada is an operator, which gives her no access to Bob's videos.
    let id = bob.create("Private", 10).await;

    for line in [
        "HEAD /uploads/ID",
        "PATCH /uploads/ID",
        "POST /uploads/ID",
        "DELETE /uploads/ID",
        "GET /videos/ID",
        "DELETE /videos/ID",
        "POST /videos/ID/retry",
        "PUT /videos/ID/like",
        "DELETE /videos/ID/like",
        "GET /videos/ID/comments",
        "POST /videos/ID/comments",
        "DELETE /videos/ID/comments/1",
        "GET /videos/ID/1/master.m3u8",
    ] {
        let request = ada.request(&line.replace("ID", &id)).body(r#"{"text":"a"}"#);
        let request = request.header("x-http-method-override", "PATCH").header("upload-offset", 0);
        let request = request.header("content-type", "application/offset+octet-stream");
        assert_eq!(status(request).await, 404, "{line}");
    }

    for path in ["/unfinished", "/videos?owner=bob", "/videos?q=private"] {
        assert_eq!(ok(ada.request(&format!("GET {path}"))).await, json!([]), "{path}");
    }
    assert_eq!(status(http().get(node.url(&format!("/videos/{id}")))).await, 404);
    assert_eq!(bob.offset(&id).await, 0);

    assert_eq!(status(bob.request("DELETE /videos/sample")).await, 404);
    assert_eq!(status(bob.request("DELETE /uploads/sample")).await, 404);
    assert_eq!(get(&node, "/videos/sample").await["state"], "ready");
}

#[tokio::test]
async fn path_traversal_in_a_file_name_gets_404() {
    let node = start(&new_data(), &NO_WORKER);
    for file in ["..%2F1%2Fmaster.m3u8", "%2E%2E%2F..%2F..%2Fvideo.mp4", "a%00.m4s", "original"] {
        let request = http().get(node.url(&format!("/videos/sample/1/{file}")));
        assert_eq!(status(request).await, 404, "{file}");
    }
}

#[tokio::test]
async fn other_sites_can_play_videos_but_cannot_make_changes_with_a_cookie() {
    let node = start(&new_data(), &NO_WORKER);
    let ada = User::new(&node, "ada").await;
    let id = ada.create("Cat", 10).await;

    for line in [
        "POST /uploads",
        &format!("PATCH /uploads/{id}"),
        &format!("POST /uploads/{id}"),
        &format!("DELETE /uploads/{id}"),
        "DELETE /videos/sample",
        "POST /videos/sample/retry",
        "PUT /videos/sample/like",
        "POST /videos/sample/comments",
        "DELETE /videos/sample/comments/1",
        "PUT /subscriptions/bob",
    ] {
        let (method, path) = line.split_once(' ').unwrap();
        let request = http()
            .request(method.parse().unwrap(), node.url(path))
            .header("tus-resumable", "1.0.0")
            .header("cookie", format!("video_session={}", ada.token))
            .header("origin", "https://evil.example");
        assert_eq!(status(request).await, 403, "{line}");
    }

    for (path, is_shared) in [
        (&format!("{SAMPLE}/master.m3u8")[..], true),
        (&format!("{SAMPLE}/missing.m4s"), true),
        ("/videos/sample", false),
        ("/unfinished", false),
    ] {
        let response = ada.request(&format!("GET {path}")).send().await.unwrap();
        assert_eq!(response.headers().contains_key("access-control-allow-origin"), is_shared);
        assert!(!response.headers().contains_key("access-control-allow-credentials"));
    }
}
