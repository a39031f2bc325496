//! Chunks, versions, the quota, and the deletion of unused chunks.

use futures_util::future::join_all;
use testing::{eventually, ok, status};

use crate::support::{SWEEP_OFTEN, Site, bytes, each, expire_chunks, hash, object_names, random};

#[tokio::test]
async fn an_upload_resumes_and_sends_its_chunks_in_parallel() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let chunks: Vec<_> = (0..6).map(|seed| random(seed, 50_000)).collect();
    let hashes: Vec<_> = chunks.iter().map(hash).collect();
    assert_eq!(ada.missing(&hashes).await, hashes);
    join_all(chunks[2..].iter().rev().map(|chunk| bytes(ada.chunk(chunk)))).await;
    assert_eq!(status(ada.list_of("/a/b", &hashes, None)).await, 409);
    assert!(ada.paths("").await.is_empty());

    assert_eq!(ada.missing(&hashes).await, hashes[..2]);
    join_all(chunks[..2].iter().map(|chunk| bytes(ada.chunk(chunk)))).await;
    assert_eq!(ok(ada.list_of("/a/b", &hashes, None)).await["size"], 300_000);
    assert_eq!(ada.get("/a/b").await, chunks.concat());
}

#[tokio::test]
async fn ranges_cross_chunks_and_pages_of_their_list() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    for chunk in ["abc", "de"] {
        bytes(ada.chunk(chunk)).await;
    }
    let hashes: Vec<_> = ["abc", "de"].iter().cycle().take(100).map(hash).collect();
    bytes(ada.list_of("/file", &hashes, None)).await;
    let whole = "abcde".repeat(50).into_bytes();
    for (first, last) in [(0, 249), (0, 0), (2, 3), (3, 4), (77, 201), (249, 249)] {
        let request =
            ada.request("GET /files/file").header("range", format!("bytes={first}-{last}"));
        assert_eq!(bytes(request).await, whole[first..=last]);
    }
    assert_eq!(status(ada.request("GET /files/file").header("range", "bytes=250-")).await, 416);
    ada.put("/empty", "").await;
    assert_eq!(ada.get("/empty").await, b"");
}

#[tokio::test]
async fn a_download_that_resumes_never_mixes_two_versions() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let old = format!("\"{}\"", ada.put("/file", "old old").await);
    bytes(ada.request("PUT /dav/file").header("x-oc-mtime", "60").body("new new")).await;
    let new = ada.json("GET /folders").await["entries"][0]["etag"].as_str().unwrap().to_owned();
    let (before, since) = ("Thu, 01 Jan 1970 00:00:59 GMT", "Thu, 01 Jan 1970 00:01:00 GMT");
    for url in ["/dav/file", "/files/file", &ada.share("/file").await] {
        for (conditions, expected) in [
            (&[("if-match", old.as_str())][..], 412),
            (&[("if-match", &format!("W/\"{new}\""))], 412),
            (&[("if-match", &old), ("if-none-match", "*")], 412),
            (&[("if-match", &old), ("if-match", &format!("\"x\", \"{new}\""))], 206),
            (&[("if-match", &new)], 206),
            (&[("if-match", "*"), ("if-unmodified-since", before)], 206),
            (&[("if-unmodified-since", before)], 412),
            (&[("if-unmodified-since", since)], 206),
            (&[("if-unmodified-since", "yesterday")], 206),
            (&[("if-range", &old)], 200),
            (&[("if-range", since)], 200),
            (&[("if-range", &format!("\"{new}\""))], 206),
        ] {
            let mut request = ada.request(&format!("GET {url}")).header("range", "bytes=4-");
            for &(name, value) in conditions {
                request = request.header(name, value);
            }
            assert_eq!(status(request).await, expected, "{url} {conditions:?}");
        }
    }
}

#[tokio::test]
async fn an_inserted_byte_stores_one_chunk_and_a_copy_none() {
    let site = Site::start(&[]);
    let (ada, old) = (site.device("ada").await, random(1, 30_000_000));
    ada.put("/file", old.clone()).await;
    let chunks = object_names(&site.data).await.len();
    ada.put("/copy", old.clone()).await;
    assert_eq!(object_names(&site.data).await.len(), chunks);
    let new = [b"x", &old[..]].concat();
    ada.put("/file", new.clone()).await;
    assert_eq!(object_names(&site.data).await.len(), chunks + 1);
    assert!(ada.get("/file").await == new && ada.get("/copy").await == old);
}

#[tokio::test]
async fn versions_of_a_deleted_folder_can_be_restored() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let first = ada.save("/a/b/c", "first", None).await;
    ada.put("/a/b/c", "second").await;
    ada.ok("DELETE /dav/a").await;
    assert_eq!(each(&ada.json("GET /versions/a/b/c").await, "kind"), ["deleted", "file", "file"]);
    ada.ok(&format!("POST /versions/a/b/c?version={}", first["version"])).await;
    assert_eq!(ada.get("/a/b/c").await, b"first");
    let contents: Vec<_> = ada.all_versions().await.into_iter().map(|version| version.1).collect();
    assert_eq!(contents, [&b"first"[..], b"second", b"first"]);
}

#[tokio::test]
async fn only_chunks_that_nobody_needs_are_deleted() {
    let site = Site::start(&SWEEP_OFTEN);
    let ada = site.device("ada").await;
    for (path, content) in
        [("/a", "shared"), ("/b", "shared"), ("/a", "old"), ("/a", "new"), ("/b", "newer")]
    {
        ada.put(path, content).await;
    }
    bytes(ada.chunk("abandoned")).await;
    expire_chunks(&site.data, "true").await.unwrap();
    assert_eq!(ada.json("DELETE /versions/a").await["purged"], 2);
    eventually("two chunks are gone", async || object_names(&site.data).await.len() == 3).await;
    let contents: Vec<_> = ada.all_versions().await.into_iter().map(|version| version.1).collect();
    assert_eq!(contents, [&b"newer"[..], b"new", b"shared"]);

    for line in ["DELETE /files/a", "DELETE /files/b", "DELETE /versions"] {
        ada.ok(line).await;
    }
    eventually("all is gone", async || {
        object_names(&site.data).await.is_empty() && ada.used().await == 0
    })
    .await;
}

#[tokio::test]
async fn a_chunk_that_an_upload_relies_on_outlives_its_last_version() {
    let site = Site::start(&SWEEP_OFTEN);
    let ada = site.device("ada").await;
    ada.put("/old", "content").await;
    expire_chunks(&site.data, "true").await.unwrap();
    assert!(ada.missing(&[hash("content")]).await.is_empty());
    ada.ok("DELETE /files/old").await;
    ada.ok("DELETE /versions").await;
    // This chunk shows when the sweep has run.
    bytes(ada.chunk("marker")).await;
    expire_chunks(&site.data, &format!("hash = '{}'", hash("marker"))).await.unwrap();
    let has_marker = async || object_names(&site.data).await.concat().contains(&hash("marker"));
    eventually("the sweep has run", async || !has_marker().await).await;
    bytes(ada.list_of("/new", &[hash("content")], None)).await;
    assert_eq!(ada.get("/new").await, b"content");
}

#[tokio::test]
async fn the_quota_counts_unused_chunks_and_a_purge_makes_room_once() {
    let site = Site::start(&["--quota", "100kB"]);
    let (ada, bob) = (site.device("ada").await, site.device("bob").await);
    bytes(bob.chunk(random(0, 90_000))).await;
    assert_eq!(status(bob.chunk(random(1, 20_000))).await, 507);

    for seed in 0..2 {
        ada.put("/file", random(seed, 90_000)).await;
        assert_eq!(status(ada.request("PUT /dav/file").body(random(9, 20_000))).await, 507);
        assert_eq!(ada.get("/file").await, random(seed, 90_000));
        ada.ok("DELETE /dav/file").await;
        ada.ok("DELETE /versions").await;
    }
    // The purged chunks stay for backups, and a third file would make them exceed the quota too.
    assert_eq!(object_names(&site.data).await.len(), 3);
    assert_eq!(status(ada.request("PUT /dav/file").body(random(2, 90_000))).await, 507);
}

#[tokio::test]
async fn folders_and_empty_files_also_use_the_quota() {
    let site = Site::start(&["--quota", "2048"]);
    let ada = site.device("ada").await;
    for line in ["MKCOL /dav/a", "PUT /dav/a/b", "PUT /dav/a/c"] {
        ada.ok(line).await;
    }
    assert_eq!(status(ada.request("COPY /dav/a").header("destination", "/dav/b")).await, 507);
    assert_eq!(ada.paths("").await, ["/a"]);
    ada.ok("DELETE /dav/a").await;
}

#[tokio::test]
async fn long_paths_and_properties_use_the_quota_until_they_are_purged() {
    let site = Site::start(&["--quota", "30kB"]);
    let (ada, long) = (site.device("ada").await, format!("/dav/{}", "n".repeat(250)));
    let send = |line: &str, to: &str| ada.request(line).header("destination", to);
    let property = format!(
        r#"<propertyupdate xmlns="DAV:"><set><prop><a xmlns="x">{}</a></prop></set></propertyupdate>"#,
        "a".repeat(3500)
    );
    for line in ["MKCOL /dav/a", "PUT /dav/a/b", "PUT /dav/c"] {
        ada.ok(line).await;
    }
    bytes(ada.request("PROPPATCH /dav/a/b").body(property)).await;
    let before = ada.used().await;
    assert!(before > 3 * 512 + 3500, "{before}");
    bytes(send("COPY /dav/a", &long)).await;
    assert_eq!(ada.used().await, before + 2 * 2048 + (before - 3 * 512));

    ada.ok(&format!("PUT {long}/new")).await;
    bytes(send("COPY /dav/c", &format!("{long}/b"))).await;
    bytes(send("MOVE /dav/a/b", "/dav/c")).await;
    assert_eq!(status(ada.request(&format!("DELETE {long}/b")).header("if-match", "x")).await, 412);
    for url in [&long, "/dav/a", "/dav/c", "/versions"] {
        ada.ok(&format!("DELETE {url}")).await;
    }
    ada.ok("MKCOL /dav/last").await;
    assert_eq!(ada.used().await, 512);
}
