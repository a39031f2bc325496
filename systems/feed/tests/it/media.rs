//! Images and videos.

use futures_util::{StreamExt, future::join_all};
use serde_json::Value;
use testing::media::video;
use testing::{answer, installed, ok, python, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::support::{EMPTY, FILE_HEAD, FORM, HTTP, IMAGE, Site, User, id, ids};

fn url(post: &Value) -> &str {
    post["media_attachments"][0]["url"].as_str().unwrap()
}

#[tokio::test]
async fn the_media_type_is_detected_from_the_content_and_range_requests_work() {
    let site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    for file in ["<svg onload='alert(1)'/>", "<html><script>alert(1)</script>", ""] {
        assert_eq!(answer(ada.upload(file.as_bytes())).await.0, 422);
    }

    let post = ada.post_file(&video(&[&vec![0; 6 << 20][..], b"end"].concat())).await;
    assert_eq!(post["media_attachments"][0]["type"], "video");
    let end = HTTP.get(url(&post)).header("range", "bytes=-3").send().await.unwrap();
    assert_eq!(end.headers()["content-type"], "video/webm");
    assert_eq!(end.headers()["x-content-type-options"], "nosniff");
    assert_eq!(end.text().await.unwrap(), "end");

    ada.post(r#""media":[{"#).await;
    assert_eq!(
        ids(&ada.get(&format!("accounts/{}/statuses?only_media=1", ada.id)).await),
        [id(&post)]
    );
}

#[tokio::test]
async fn unattached_media_files_are_deleted_unless_they_were_uploaded_recently() {
    let mut site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let kept = ada.post_file(IMAGE).await;
    let deleted = ada.post_file(IMAGE).await;

    ok(ada.upload(IMAGE)).await;
    site.sql("update media set expires = expires - 86400000").await;
    let recent = ok(ada.upload(IMAGE)).await;
    ada.delete(id(&deleted)).await;
    assert_eq!(answer(HTTP.get(url(&deleted))).await.0, 404);

    site.crash();
    until("two files are left", async || site.objects.list("").count().await == 2).await;
    for url in [url(&kept), recent["url"].as_str().unwrap()] {
        assert_eq!(HTTP.get(url).send().await.unwrap().bytes().await.unwrap(), IMAGE);
    }
}

#[tokio::test]
async fn the_upload_quota_applies_per_user_even_to_concurrent_uploads() {
    let site = Site::start(&["--no-demo", "--quota", "1MB"]).await;
    let ada = site.user("ada").await;
    let bob = site.user("bob").await;
    let file = video(&vec![0; 400 << 10]);
    let two_files = [&file[..], b"\r\n", FILE_HEAD.as_bytes(), IMAGE].concat();
    assert_eq!(answer(bob.upload(&two_files)).await.0, 422, "it does not count");

    let post = bob.post_file(&file).await;
    let answers = join_all((0..4).map(|_| answer(bob.upload(&file)))).await;
    let mut statuses: Vec<_> = answers.iter().map(|(status, _)| *status).collect();
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 422, 422, 422]);
    assert_eq!(site.objects.list("").count().await, 3, "one waits for its deletion");
    ada.post_file(&file).await;
    bob.delete(id(&post)).await;
    bob.post_file(&file).await;
}

async fn connect(site: &Site) -> TcpStream {
    TcpStream::connect(&site.nodes[0].url("")["http://".len()..]).await.unwrap()
}

/// Sends bytes, and returns the response's status. The response may arrive before all bytes have
/// been sent.
async fn status_after(socket: &mut TcpStream, bytes: &[u8]) -> u16 {
    let (mut response, mut request) = socket.split();
    let mut line = [0; 12];
    let _ = tokio::join!(request.write_all(bytes), response.read_exact(&mut line));
    String::from_utf8_lossy(&line["HTTP/1.1 ".len()..]).parse().unwrap()
}

/// Sends the start of an upload that declares no length, and whose first chunk has 256 MiB.
async fn begin_upload(site: &Site, user: &User, start: &str) -> TcpStream {
    let mut socket = connect(site).await;
    let head = format!(
        "POST /api/v1/media HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {}\r\n\
         content-type: {FORM}\r\n\
         transfer-encoding: chunked\r\n\r\n10000000\r\n{start}",
        user.token
    );
    socket.write_all(&[head.as_bytes(), IMAGE].concat()).await.unwrap();
    socket
}

#[tokio::test]
async fn unfinished_uploads_block_only_the_same_users_further_uploads() {
    let mut site = Site::start(EMPTY).await;
    site.nodes.truncate(1);
    let ada = site.user("ada").await;
    let bob = site.user("bob").await;
    let mut sockets = join_all((0..4).map(|_| begin_upload(&site, &bob, FILE_HEAD))).await;
    until("the uploads run", async || site.sql("select id from media").await.len() == 4).await;
    assert_eq!(answer(bob.upload(IMAGE)).await.0, 429);
    ada.post_file(IMAGE).await;

    assert_eq!(status_after(&mut sockets[0], &vec![0; 41 << 20]).await, 413);
    assert_eq!(site.objects.list("").count().await, 1);
    bob.post_file(IMAGE).await;
}

#[tokio::test]
async fn a_multipart_upload_with_an_endless_preamble_or_header_gets_400_early() {
    let site = Site::start(EMPTY).await;
    let bob = site.user("bob").await;
    for start in ["no boundary", "--cut\r\nendless: header"] {
        let mut socket = begin_upload(&site, &bob, start).await;
        assert_eq!(status_after(&mut socket, &vec![b'x'; 70_000]).await, 400);
    }
}

#[tokio::test]
async fn an_upload_succeeds_despite_a_large_ignored_field() {
    let site = Site::start(EMPTY).await;
    let bob = site.user("bob").await;
    let thumbnail = FILE_HEAD.replace("name=\"file\"", "name=\"thumbnail\"") + &"x".repeat(3 << 20);
    let form =
        [thumbnail.as_bytes(), b"\r\n", FILE_HEAD.as_bytes(), IMAGE, b"\r\n--cut--"].concat();
    assert_eq!(ok(bob.upload(b"").body(form)).await["type"], "image");
}

#[tokio::test]
async fn stalled_media_downloads_do_not_block_other_requests() {
    let mut site = Site::start(EMPTY).await;
    site.nodes.truncate(1);
    let ada = site.user("ada").await;

    // Use a file that is too large for a socket's buffers, and more stalled clients than there are
    // database connections.
    let file = video(&vec![0; 12 << 20]);
    let post = ada.post_file(&file).await;
    let request = format!("GET {} HTTP/1.1\r\nhost: a\r\n\r\n", url(&post));

    let mut sockets = join_all((0..20).map(|_| connect(&site))).await;
    for socket in &mut sockets {
        assert_eq!(status_after(socket, request.as_bytes()).await, 200);
    }

    let download = HTTP.get(url(&post)).send().await.unwrap();
    assert_eq!(download.bytes().await.unwrap().len(), file.len());

    ada.delete(id(&post)).await;
    let next = ada.post_file(IMAGE).await;
    assert_eq!(ada.feed().await, [id(&next)]);
}

#[tokio::test]
async fn photos_and_videos_lose_their_metadata_and_look_the_same() {
    if !installed("ffmpeg") || !installed("exiftool") {
        return;
    }
    let site = Site::start(EMPTY).await;
    let ada = site.user("ada").await;
    let url = site.nodes[0].url("/api/v2/media");
    python("media.py", &["PIL", "pillow_heif", "requests"], &["feed", &url, &ada.token]);
}

#[tokio::test]
async fn head_describes_the_whole_file_despite_a_range() {
    let site = Site::start(EMPTY).await;
    let post = site.user("ada").await.post_file(IMAGE).await;

    let head = HTTP.head(url(&post)).header("range", "bytes=2-4").send().await.unwrap();
    assert_eq!(head.status(), 200);
    assert_eq!(head.headers()["content-length"], IMAGE.len().to_string());
}
