//! Describes the video service to the conformance suite: its routes, and a probe that checks
//! whether the service works.

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use testing::conformance::{
    self, Client, Dependency, Description, Request, Result, Role, Route, System, accounts,
};
use testing::{ensure, is_long};

use crate::support::VIDEO;

/// The most bytes that one user may cause to be stored. It covers the quota of 5 MB, plus the
/// database rows and index entries that an attacking user can create within the rate limit.
const STORED: u64 = 8_000_000;

#[test]
fn passes_the_suite() {
    if testing::installed("ffmpeg") {
        conformance::check(&Video);
    }
}

#[test]
fn works_with_tls_and_refuses_a_wrong_certificate() {
    if testing::installed("ffmpeg") {
        conformance::check_tls(&Video);
    }
}

struct Video;

impl System for Video {
    fn describe(&self) -> Description {
        let mut description = Description::new(VIDEO, env!("CARGO_MANIFEST_DIR"), 8000)
            .env(accounts::ENV.0, accounts::ENV.1)
            .options(&["--quota", "5MB"])
            .readme_setup(
                "ffmpeg -v error -f lavfi -i testsrc=size=64x48:rate=5:duration=1 cat.mp4",
            )
            .routes(conformance::monitoring_routes())
            .routes(accounts::routes())
            .routes(upload_routes())
            .routes(video_routes());

        if cfg!(all(feature = "postgres", feature = "s3")) {
            description = description
                .depends_on(Dependency::Postgres, "db_up")
                .depends_on(Dependency::Peer, "db_nodes");
            // Use S3 only if `VOUSSOIR_LONG` is set, because the S3 server is slow to start.
            // Otherwise, the nodes share a directory next to their data directories.
            description = if is_long() {
                description.depends_on(Dependency::S3, "objects_up")
            } else {
                description.options(&["--objects", "../objects"])
            };
        } else {
            testing::skip("the scenes with a cluster need --all-features");
        }
        description
    }

    /// Creates an account, plus an unfinished upload or a comment if a route's example request
    /// needs one.
    async fn sign_up(&self, client: &mut Client, role: Role) -> Result {
        accounts::sign_up(client, role).await?;

        if client.needs("id") {
            client.set("secret", "what-only-the-owner-may-see");
            let id = create(client, "what-only-the-owner-may-see", 4_500_000).await?;
            client.set("id", &id);
        }
        if client.needs("number") {
            let comment = client.ok(comment()).await?;
            client.set("number", &comment.field("/number")?);
        }
        Ok(())
    }

    /// Begins an upload, finds it on another node, deletes it, and watches a video.
    async fn probe(&self, client: &Client) -> Result {
        let mut client = client.clone();
        delete_leftovers(&client).await?;
        let id = create(&client, "Probe", 10).await?;
        client.set("new", &id);
        client.ok(append("PATCH /uploads/{new}").body("half")).await?;

        let other = client.on_next_node();
        let upload = other.ok("GET /videos/{new}").await?;
        ensure!(upload.field("/upload/offset")? == "4", "the other node has {upload}");
        other.ok(tus("DELETE /uploads/{new}")).await?;

        let segment = other.ok("GET /videos/sample/1/0-1.m4s").await?;
        ensure!(segment.body == include_bytes!("../../sample/clip/0-1.m4s"), "a wrong segment");
        Ok(())
    }

    async fn revoke(&self, client: Client) -> Result<Vec<Client>> {
        accounts::revoke(client).await
    }
}

fn upload_routes() -> Vec<Route> {
    let creation =
        tus("POST /uploads").header("upload-length", "1000").header("upload-metadata", "a {text}");
    let overridden = append("POST /uploads/{id}").header("x-http-method-override", "PATCH");
    vec![
        Route::public("OPTIONS /uploads"),
        Route::public("OPTIONS /uploads/{id}"),
        Route::user(creation).quota(STORED),
        Route::owner(tus("HEAD /uploads/{id}")),
        Route::owner(append("PATCH /uploads/{id}").body("{text}")).quota(STORED),
        Route::owner(overridden.body("{text}")).quota(STORED),
        Route::owner(tus("DELETE /uploads/{id}")),
    ]
}

fn video_routes() -> Vec<Route> {
    let comments = "/videos/{id}/comments";
    vec![
        Route::public("GET /"),
        Route::public("GET /status"),
        Route::public("GET /videos"),
        Route::public("GET /videos?q={text}"),
        Route::user("GET /subscribed"),
        Route::user("GET /unfinished"),
        Route::public("GET /videos/sample").path("/videos/{id}"),
        Route::owner("GET /videos/{id}"),
        Route::owner("DELETE /videos/{id}"),
        Route::owner("POST /videos/{id}/retry").status(409),
        Route::user("PUT /videos/sample/like").path("/videos/{id}/like"),
        Route::user("DELETE /videos/sample/like").path("/videos/{id}/like"),
        Route::public("GET /videos/sample/comments").path(comments),
        Route::user(comment()).path(comments).quota(STORED),
        Route::owner("DELETE /videos/sample/comments/{number}")
            .path("/videos/{id}/comments/{number}"),
        Route::user("PUT /subscriptions/ada").path("/subscriptions/{owner}"),
        Route::user("DELETE /subscriptions/ada").path("/subscriptions/{owner}"),
        Route::public("GET /videos/sample/1/plain.mp4").path("/videos/{id}/{attempt}/{file}"),
        Route::public("GET /videos/sample/1/{unique}.m4s")
            .path("/videos/{id}/{attempt}/{file}")
            .status(404),
        Route::public("GET /kbit/10000/videos/sample/1/0-1.m4s")
            .path("/kbit/{kbit}/videos/{id}/{attempt}/{file}"),
    ]
}

/// Creates an upload, and returns its id.
async fn create(client: &Client, title: &str, length: u64) -> Result<String> {
    let creation = tus("POST /uploads")
        .header("upload-length", &length.to_string())
        .header("upload-metadata", &format!("title {}", BASE64_STANDARD.encode(title)));
    let response = client.ok(creation).await?;

    let location = response.header("location").ok_or("an upload has no `Location`")?;
    Ok(location.replace("/uploads/", ""))
}

/// Deletes old unfinished uploads. A call of `probe` that a fault interrupts can leave an upload
/// behind, and a user can have only 20 unfinished uploads.
async fn delete_leftovers(client: &Client) -> Result {
    let unfinished: Vec<Value> = serde_json::from_slice(&client.ok("GET /unfinished").await?.body)?;
    for id in unfinished.iter().skip(10).filter_map(|video| video["id"].as_str()) {
        client.send(Request::new(&format!("DELETE /videos/{id}"))).await?;
    }
    Ok(())
}

fn tus(line: &str) -> Request {
    Request::new(line).header("tus-resumable", "1.0.0")
}

fn append(line: &str) -> Request {
    tus(line).header("upload-offset", "0").header("content-type", "application/offset+octet-stream")
}

fn comment() -> Request {
    Request::new("POST /videos/sample/comments").json(&json!({ "text": "{text}" }))
}
