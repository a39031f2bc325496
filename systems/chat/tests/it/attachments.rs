//! Uploads, their quota, and their deletion.

use common::db::sql;
use serde_json::json;
use testing::media::video;
use testing::{Data, installed, ok, python, status, until};

use crate::socket::Socket;
use crate::support::{User, database, new_group, start};

fn stored_objects(data: &Data) -> usize {
    data.directory().join("chat-objects/attachments").read_dir().unwrap().count()
}

#[tokio::test]
async fn pictures_videos_and_voice_notes_reach_the_members() {
    let node = start(&Data::new(), &[]);
    let (id, [ada, bob]) = new_group(&node).await;
    let mut sender = Socket::of(&node, &ada).await;
    let mut reader = Socket::subscribed(&node, &bob, &id).await;

    let video = video(b"frame");
    for (kind, file) in
        [("image/bmp", &b"BM23456789"[..]), ("video/webm", &video), ("audio/ogg", b"OggS0")]
    {
        let upload = ok(ada.upload(&node, &id, kind, file)).await;
        sender
            .call(
                "publish",
                &id,
                json!({ "data": { "client_id": kind, "attachment": upload["id"] } }),
            )
            .await;
        let attachment = reader.push().await["pub"]["data"]["attachment"].take();
        assert_eq!(attachment["type"], kind);
        let url = attachment["url"].as_str().unwrap();
        let request =
            |method| bob.request(&node, &format!("{method} {url}")).header("range", "bytes=2-4");
        assert_eq!(status(request("HEAD")).await, 200);
        let part = request("GET").send().await.unwrap();
        assert_eq!(part.headers()["content-type"], kind);
        assert_eq!(part.bytes().await.unwrap(), file[2..=4]);
    }

    for kind in ["text/html", "image/svg+xml"] {
        assert_eq!(status(ada.upload(&node, &id, kind, b"<script>")).await, 422);
    }
    assert_eq!(status(ada.upload(&node, &id, "audio/mpeg", &vec![0; (25 << 20) + 1])).await, 413);
}

#[tokio::test]
async fn concurrent_uploads_cannot_exceed_their_owners_quota() {
    let data = Data::local();
    let node = start(&data, &["--quota", "10kB"]);
    let (id, [ada, bob]) = new_group(&node).await;
    let upload = |user: &User| status(user.upload(&node, &id, "audio/mpeg", &[0; 5000]));

    let mut statuses = futures_util::future::join_all((0..4).map(|_| upload(&ada))).await;
    statuses.sort_unstable();
    assert_eq!(statuses, [201, 201, 507, 507]);
    assert_eq!(upload(&bob).await, 201);
    assert_eq!(stored_objects(&data), 3);
}

#[tokio::test]
async fn a_user_who_has_left_a_group_can_still_delete_an_upload_to_free_quota() {
    let data = Data::local();
    let node = start(&data, &["--quota", "8kB"]);
    let (id, [ada, bob]) = new_group(&node).await;

    let upload = ok(ada.upload(&node, &id, "audio/mpeg", &[0; 5000])).await["id"].take();
    assert_eq!(status(ada.upload(&node, &id, "audio/mpeg", &[0; 5000])).await, 507);

    let message = json!({ "data": { "client_id": "1", "attachment": upload } });
    let publish =
        async || Socket::of(&node, &ada).await.call("publish", &id, message.clone()).await;
    assert_eq!(publish().await["offset"], 1);
    assert_eq!(
        status(ada.request(&node, &format!("DELETE /conversations/{id}/members/p0"))).await,
        204
    );

    let list = ok(ada.request(&node, "GET /attachments")).await;
    assert_eq!([&list["used"], &list["quota"]], [5000, 8000]);
    assert_eq!(list["attachments"][0]["id"], upload);

    let upload = upload.as_str().unwrap();
    for (user, expected) in [(&bob, 404), (&ada, 204), (&ada, 404)] {
        assert_eq!(
            status(user.request(&node, &format!("DELETE /attachments/{upload}"))).await,
            expected
        );
    }
    let download = format!("GET /conversations/{id}/attachments/{upload}");
    assert_eq!(status(bob.request(&node, &download)).await, 404);
    assert_eq!(ok(ada.request(&node, "GET /attachments")).await["used"], 0);
    assert_eq!(publish().await["offset"], 1, "a repeat still gets its number");
    until("the object is deleted", async || stored_objects(&data) == 0).await;
}

#[tokio::test]
async fn uploads_that_no_message_refers_to_are_deleted_after_a_day() {
    let data = Data::local();
    let node = start(&data, &[]);
    let (id, [ada]) = new_group(&node).await;
    let mut uploads = Vec::new();
    for _ in 0..3 {
        uploads.push(ok(ada.upload(&node, &id, "audio/mpeg", &[0; 5000])).await["id"].take());
    }
    let message = json!({ "data": { "client_id": "1", "attachment": uploads[0] } });
    assert_eq!(Socket::of(&node, &ada).await.call("publish", &id, message).await["offset"], 1);

    // Delete the last upload's row, as if the node had crashed after storing the object but before
    // inserting the row.
    let db = database(&data).await;
    let crashed = uploads[2].as_str();
    db.execute(sql!("delete from attachments where id = :crashed", crashed)).await.unwrap();
    db.execute(sql!("update storage_usage set bytes = bytes - 5000")).await.unwrap();
    db.execute(sql!("update jobs set due = due - 24 * 3600 * 1000")).await.unwrap();
    let jobs = async || db.one::<u32>(sql!("select count(*) from jobs")).await.unwrap();
    until("the jobs have run", async || jobs().await == 0).await;

    let list = ok(ada.request(&node, "GET /attachments")).await;
    assert_eq!(list["used"], 5000);
    assert_eq!(list["attachments"][0]["id"], uploads[0]);
    assert_eq!(stored_objects(&data), 1);
}

#[tokio::test]
async fn photos_and_videos_lose_their_metadata_and_look_the_same() {
    if !installed("ffmpeg") || !installed("exiftool") {
        return;
    }
    let node = start(&Data::new(), &[]);
    let (id, [ada]) = new_group(&node).await;
    let url = node.url(&format!("/conversations/{id}/attachments"));
    python("media.py", &["PIL", "pillow_heif", "requests"], &["chat", &url, &ada.token]);
}
