//! Pictures and videos.

use futures_util::StreamExt;
use serde_json::Value;
use service_testing::until;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::site::{EMPTY, FILE_HEAD, FORM, HTTP, PICTURE, Person, Site, VIDEO, id, ids, ok, send};

fn url(post: &Value) -> &str {
    post["media_attachments"][0]["url"].as_str().unwrap()
}

#[tokio::test]
async fn the_content_decides_the_type_and_videos_can_seek() {
    let site = Site::start(EMPTY).await;
    let ada = site.person("ada").await;
    for file in ["<svg onload='alert(1)'/>", "<html><script>alert(1)</script>", ""] {
        assert_eq!(send(ada.upload(file.as_bytes())).await.0, 422);
    }
    let post = ada.post_file(&[VIDEO, &vec![0; 6 << 20], b"end"].concat()).await;
    assert_eq!(post["media_attachments"][0]["type"], "video");
    let end = HTTP.get(url(&post)).header("range", "bytes=-3").send().await.unwrap();
    assert_eq!(end.headers()["content-type"], "video/mp4");
    assert_eq!(end.headers()["x-content-type-options"], "nosniff");
    assert_eq!(end.text().await.unwrap(), "end");
    ada.post(r#""media":[{"#).await;
    assert_eq!(
        ids(&ada.get(&format!("accounts/{}/statuses?only_media=1", ada.id)).await),
        [id(&post)]
    );
}

#[tokio::test]
async fn files_without_a_post_are_deleted() {
    let mut site = Site::start(EMPTY).await;
    let ada = site.person("ada").await;
    let (kept, deleted) = (ada.post_file(PICTURE).await, ada.post_file(PICTURE).await);
    ok(ada.upload(PICTURE)).await;
    site.sql("update media set expires = expires - 86400000").await;
    let recent = ok(ada.upload(PICTURE)).await;
    ada.delete(id(&deleted)).await;
    assert_eq!(send(HTTP.get(url(&deleted))).await.0, 404);
    site.crash();
    until("two files are left", async || site.objects.list("").count().await == 2).await;
    for url in [url(&kept), recent["url"].as_str().unwrap()] {
        assert_eq!(HTTP.get(url).send().await.unwrap().bytes().await.unwrap(), PICTURE);
    }
}

/// Sends the start of an upload of 100 MB.
async fn begin_upload(site: &Site, person: &Person) -> TcpStream {
    let mut socket = TcpStream::connect(&site.nodes[0].url("")["http://".len()..]).await.unwrap();
    let head = format!(
        "POST /api/v1/media HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {}\r\ncontent-type: {FORM}\r\n\
         content-length: 100000000\r\n\r\n{FILE_HEAD}",
        person.token
    );
    socket.write_all(&[head.as_bytes(), PICTURE].concat()).await.unwrap();
    socket
}

#[tokio::test]
async fn uploads_that_never_end_harm_only_their_sender() {
    let mut site = Site::start(EMPTY).await;
    site.nodes.truncate(1);
    let (ada, bob) = (site.person("ada").await, site.person("bob").await);
    let mut sockets =
        futures_util::future::join_all((0..4).map(|_| begin_upload(&site, &bob))).await;
    until("the uploads run", async || site.sql("select id from media").await.len() == 4).await;
    assert_eq!(send(bob.upload(PICTURE)).await.0, 429);
    ada.post_file(PICTURE).await;

    let ((mut answer, mut upload), mut status) = (sockets[0].split(), [0; 12]);
    let too_much = vec![0; 41 << 20];
    let _ = tokio::join!(upload.write_all(&too_much), answer.read_exact(&mut status));
    assert_eq!(&status, b"HTTP/1.1 413");
    assert_eq!(site.objects.list("").count().await, 1);
    bob.post_file(PICTURE).await;
}
