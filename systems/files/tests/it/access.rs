//! Tests what other users, visitors of share links, and pages on other sites can access.

use serde_json::json;
use testing::status;

use crate::support::{Site, bytes, each, hash, read_status, text};

#[tokio::test]
async fn a_user_cannot_access_another_users_paths_or_versions() {
    let site = Site::start(&[]);
    // The other user is Ada, to show that even an operator has no access to Bob's files.
    let owner = site.device("bob").await;
    let other = site.device("ada").await;
    let version = owner.save("/a/secret", "text", None).await["version"].clone();
    let link = owner.share("/a").await;
    let before = owner.json("GET /versions").await;

    for line in [
        "GET /folders/a",
        "GET /files/a/secret",
        &format!("GET /files/a/secret?version={version}"),
        &format!("POST /versions/a/secret?version={version}"),
        "DELETE /files/a",
        "PUT /shares/a",
        "DELETE /shares/a",
        "GET /dav/a/secret",
        "PROPFIND /dav/a",
        "PROPPATCH /dav/a",
        "DELETE /dav/a",
        "COPY /dav/a",
        "MOVE /dav/a",
    ] {
        assert_eq!(
            status(other.request(line).header("destination", "/dav/b")).await,
            404,
            "{line}"
        );
        assert_eq!(status(other.anonymous(line)).await, 401, "{line}");
    }

    assert_eq!(other.json("GET /versions/a").await, json!([]));
    assert_eq!(other.json("GET /shares").await, json!([]));
    assert_eq!(other.json("DELETE /versions/a").await["purged"], 0);
    assert_eq!(other.status(&format!("GET /changes?since={}", owner.cursor().await)).await, 410);

    assert_eq!(owner.json("GET /versions").await, before);
    assert_eq!(text(other.anonymous(&format!("GET {link}/secret"))).await, "text");
}

#[tokio::test]
async fn knowing_a_hash_reveals_neither_another_users_chunk_nor_its_existence() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let bob = site.device("bob").await;
    ada.put("/file", "secret").await;
    ada.get("/file").await;

    for content in ["secret", "absent"] {
        let hashes = [hash(content)];
        let used = bob.used().await;
        assert_eq!(bob.missing(&hashes).await, hashes);
        assert_eq!(status(bob.list_of("/file", &hashes, None)).await, 409);
        assert_eq!(
            status(bob.request(&format!("PUT /chunks/{}", hashes[0])).body("forged")).await,
            422
        );
        assert_eq!(bob.missing(&hashes).await, hashes);
        bytes(bob.chunk(content)).await;
        // Bob is charged the same quota whether or not Ada has the chunk: 6 bytes of content, and
        // 512 for the row.
        assert_eq!(bob.used().await, used + 518);
    }

    assert_eq!(ada.get("/file").await, b"secret");
}

#[tokio::test]
async fn path_traversal_cannot_escape_a_tree_or_a_shared_folder() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    for path in ["/open/file", "/opener/secret", "/secret"] {
        ada.save(path, "text", None).await;
    }
    let link = ada.share("/open").await;
    let other = ada.share("/opener").await;
    let before = ada.cursor().await;

    let ways = [
        "/../secret",
        "/%2e%2e/secret",
        "/..%2fsecret",
        "/..%5csecret",
        "/../../dav/secret",
        "er/secret",
        "/%00",
    ];
    let other = format!("/../..{other}/secret");
    for way in ways.into_iter().chain([other.as_str()]) {
        for method in ["GET", "PROPFIND"] {
            let status =
                read_status(&mut ada.raw(&format!("{method} {link}{way}"), "").await).await;
            assert!([400, 403, 404].contains(&status), "{method} {way}: {status}");
        }
    }

    for to in [
        "/dav/../bob/x",
        "/dav/%2e%2e/x",
        "/davx",
        "/x",
        "http://files/dav/../../x",
        &format!("{link}/x"),
    ] {
        assert_eq!(
            status(ada.request("COPY /dav/secret").header("destination", to)).await,
            403,
            "{to}"
        );
    }

    assert_eq!(read_status(&mut ada.raw("GET /files/open/../secret", "").await).await, 422);
    for method in ["PUT", "DELETE", "MKCOL", "COPY", "MOVE", "PROPPATCH", "LOCK", "PATCH", "POST"] {
        let request = ada
            .request(&format!("{method} {link}/file"))
            .header("destination", format!("{link}/x"));
        assert_eq!(status(request).await, 405, "{method}");
    }

    assert_eq!(ada.cursor().await, before);
}

#[tokio::test]
async fn a_link_shares_a_file_or_folder_until_it_is_revoked() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.save("/private/open/file", "old", None).await;
    ada.put("/private/open/file", "new").await;
    let folder = ada.share("/private/open").await;
    let file = ada.share("/private/open/file").await;

    let visit = |line: String| ada.anonymous(&line).header("depth", "1");
    assert_eq!(text(visit(format!("GET {file}?version=3"))).await, "new");
    assert_eq!(text(visit(format!("GET {folder}/file"))).await, "new");
    for method in ["GET", "PROPFIND"] {
        let listing = text(visit(format!("{method} {folder}"))).await;
        assert!(
            listing.contains(&format!("{folder}/file")) && !listing.contains("private"),
            "{listing}"
        );
    }

    ada.ok("DELETE /shares/private/open").await;
    assert_eq!(status(visit(format!("GET {folder}/file"))).await, 404);
    assert_eq!(each(&ada.json("GET /shares").await, "url"), [&file]);
    // Deleting the parent folder ends the file's link, so a later file at the same path is not
    // shared.
    ada.ok("DELETE /files/private").await;
    ada.save("/private/open/file", "secret", None).await;
    assert_eq!(status(visit(format!("GET {file}"))).await, 404);
}

#[tokio::test]
async fn cross_site_writes_are_rejected() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.put("/file", "old").await;
    ada.put("/file", "new").await;

    let before = (ada.json("GET /versions").await, ada.used().await);
    let chunk = format!("PUT /chunks/{}", hash("[]"));
    let lines =
        ["PUT /dav/file", "DELETE /dav/file", "MKCOL /dav/x", "PUT /files/x", "DELETE /files/file"];
    let more = [
        "POST /missing",
        &chunk,
        "POST /versions/file?version=1",
        "DELETE /versions",
        "PUT /shares/file",
    ];

    for line in lines.into_iter().chain(more) {
        let request = ada.request(line).header("origin", "https://evil.example").body("[]");
        assert_eq!(status(request).await, 403, "{line}");
    }

    assert_eq!((ada.json("GET /versions").await, ada.used().await), before);
}

#[tokio::test]
async fn uploaded_html_and_scripts_are_served_as_sandboxed_attachments() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    for path in ["/a.html", "/a.svg", "/a.js"] {
        ada.put(path, "<script>alert(1)</script>").await;
        for url in [format!("/dav{path}"), format!("/files{path}"), ada.share(path).await] {
            let response = ada.request(&format!("GET {url}")).send().await.unwrap();
            let header = |name: &str| response.headers()[name].to_str().unwrap();
            assert!(header("content-disposition").starts_with("attachment; filename*=UTF-8''a."));
            assert!(header("content-security-policy").contains("sandbox"));
            assert_eq!(header("cache-control"), "private, no-cache");
        }
    }
}

#[tokio::test]
async fn the_links_of_an_account_do_not_work_while_it_is_disabled() {
    let site = Site::start(&[]);
    let operator = site.device("ada").await;
    let owner = site.device("bob").await;
    owner.put("/file", "text").await;
    let visit = format!("GET {}", owner.share("/file").await);

    for (disabled, expected) in [(true, 404), (false, 200)] {
        testing::ok(operator.request("PATCH /accounts/bob").json(&json!({ "disabled": disabled })))
            .await;
        assert_eq!(status(operator.anonymous(&visit)).await, expected);
    }
}
