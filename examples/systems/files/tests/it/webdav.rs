//! The parts of WebDAV that litmus does not check.

use common::Store;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::json;
use testing::status;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{Device, Site, bytes, each, random, read_status, text};

pub(crate) const LOCK: &str = r#"<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope>
    <locktype><write/></locktype><owner>the laptop</owner></lockinfo>"#;

async fn send_to(device: &Device, line: &str, destination: &str) -> u16 {
    status(device.request(line).header("destination", destination)).await
}

#[tokio::test]
async fn names_have_no_special_characters() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let names = [
        "a", "a%", "a_", "A", "a b", "a0", "a.", "%2F", "#1?", "a\\b", "<&'\">", "橋🌉", "جسر",
        "é", "e\u{301}",
    ];
    let urls = names.map(|name| utf8_percent_encode(name, NON_ALPHANUMERIC).to_string());
    for (name, url) in names.iter().zip(&urls) {
        ada.ok(&format!("MKCOL /dav/{url}")).await;
        ada.put(&format!("/{url}/{url}"), *name).await;
    }
    // Each move and each deletion must leave the later folders alone.
    for (name, url) in names.iter().zip(&urls) {
        assert_eq!(
            send_to(&ada, &format!("MOVE /dav/{url}"), &format!("/dav/new{url}")).await,
            201
        );
        assert_eq!(ada.paths(&format!("/new{url}")).await, [format!("/new{name}/{name}")]);
        assert_eq!(ada.ok(&format!("GET /files/new{url}/{url}")).await, *name);
        ada.ok(&format!("DELETE /files/new{url}")).await;
    }
    assert!(ada.paths("").await.is_empty());
}

#[tokio::test]
async fn a_folder_is_not_moved_into_itself_or_over_its_parent() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.save("/a/b/c", "text", None).await;
    for (from, to) in [
        ("/a", "/a/b/d"),
        ("/a", "/a/b"),
        ("/a/b", "/a"),
        ("/a/b/c", "/"),
        ("/", "/x"),
        ("/a", "/a"),
    ] {
        for method in ["MOVE", "COPY"] {
            assert_eq!(
                send_to(&ada, &format!("{method} /dav{from}"), &format!("/dav{to}")).await,
                403
            );
        }
    }
    assert_eq!(ada.status("DELETE /dav/").await, 403);
    assert_eq!(ada.get("/a/b/c").await, b"text");
}

#[tokio::test]
async fn saving_by_a_move_keeps_the_versions_and_the_link() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.put("/notes", "old").await;
    let link = ada.share("/notes").await;
    ada.put("/.notes.tmp", "new").await;
    assert_eq!(send_to(&ada, "MOVE /dav/.notes.tmp", "/dav/notes").await, 204);
    assert_eq!(each(&ada.json("GET /versions/notes").await, "kind"), ["file", "file"]);
    assert_eq!(text(ada.anonymous(&format!("GET {link}"))).await, "new");
}

#[tokio::test]
async fn an_upload_that_breaks_off_never_replaces_a_file() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.put("/file", "old").await;
    let chunked = "transfer-encoding: chunked\r\n";
    let finder = format!("{chunked}x-expected-entity-length: 9\r\n");
    for (headers, body) in [
        ("content-length: 20000000\r\n", &random(1, 10_000_000)[..]),
        (chunked, b"4\r\nhalf\r\n"),
        (&finder, b"4\r\nhalf\r\n0\r\n\r\n"),
    ] {
        let mut connection = ada.begin_put("/file", headers).await;
        connection.write_all(body).await.unwrap();
        if headers == finder {
            assert_eq!(read_status(&mut connection).await, 400);
        } else {
            connection.shutdown().await.unwrap();
            let _ = connection.read_to_end(&mut Vec::new()).await;
        }
        assert_eq!(ada.all_versions().await, [("/file".to_owned(), b"old".to_vec())]);
    }
}

#[tokio::test]
async fn a_lock_holds_on_all_nodes_and_routes_but_not_for_other_people() {
    let site = Site::start(&[]);
    let (ada, bob) = (site.device("ada").await, site.device("bob").await);
    let locked = ada.request("LOCK /dav/file").body(LOCK).send().await.unwrap();
    let token = locked.headers()["lock-token"].to_str().unwrap();
    for line in
        ["PUT /dav/file", "PUT /dav/file", "DELETE /files/file", "POST /versions/file?version=1"]
    {
        assert_eq!(ada.status(line).await, 423, "{line}");
    }
    assert_eq!(status(ada.list_of("/file", &[], None)).await, 423);
    bob.put("/file", "other").await;
    assert_eq!(status(bob.request("UNLOCK /dav/file").header("lock-token", token)).await, 409);

    let write = || status(ada.request("PUT /dav/file").header("if", format!("({token})")));
    assert_eq!(write().await, 204);
    bytes(ada.request("UNLOCK /dav/file").header("lock-token", token)).await;
    assert_eq!(write().await, 412);
}

#[tokio::test]
async fn a_listing_is_complete_or_fails() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    bytes(ada.request("PUT /files/big/0").json(&json!({ "chunks": [] }))).await;
    let store = Store::open(&site.data.store("files"), &[]).await.unwrap();
    let fill = "with recursive numbers(n) as (select 1000 union all select n + 1 from numbers where n < 2199) \
                insert into files select owner, seq, '/big/' || n, kind, content, size, modified, at, parent, '[]' \
                from numbers, files where path = '/big/0'";
    store.execute(sqlx::query(fill)).await.unwrap();
    let listing = || ada.request("PROPFIND /dav/big").header("depth", "1");
    assert_eq!(text(listing()).await.matches("<D:response>").count(), 1202);
    assert_eq!(ada.paths("/big?after=1998").await.len(), 201);

    // A row that cannot be read stands for a database that fails during the listing.
    store
        .execute(sqlx::query("update files set kind = '?' where path = '/big/2000'"))
        .await
        .unwrap();
    assert!(async { listing().send().await?.text().await }.await.is_err());
    assert_eq!(ada.status("PROPFIND /dav/big/2000").await, 503);
}
