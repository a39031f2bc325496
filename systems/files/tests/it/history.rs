//! Restoring files and folders.

use common::db::sql;

use crate::support::{Device, Site, database, each};

#[tokio::test]
async fn restoring_a_deleted_file_recreates_its_folders() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let first = ada.save("/a/b/c", "first", None).await;
    ada.put("/a/b/c", "second").await;
    ada.ok("DELETE /dav/a").await;
    assert_eq!(each(&ada.json("GET /versions/a/b/c").await, "kind"), ["deleted", "file", "file"]);

    ada.ok(&format!("POST /versions/a/b/c?version={}", first["version"])).await;
    let contents: Vec<_> = ada.all_versions().await.into_iter().map(|version| version.1).collect();
    assert_eq!(contents, [&b"first"[..], b"second", b"first"]);
    assert_eq!(ada.get("/a/b/c").await, b"first");
}

#[tokio::test]
async fn a_deleted_folder_is_restored_as_it_was() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    for path in ["/top/a/b/c", "/top/a/earlier", "/top/a b"] {
        ada.save(path, "old", None).await;
    }
    ada.put("/top/a/b/c", "new").await;
    ada.ok("MKCOL /dav/top/a/empty").await;
    ada.ok("DELETE /dav/top/a/earlier").await;
    let before = ada.ok("PROPFIND /dav/top/a").await;

    ada.ok("DELETE /dav/top").await;
    assert_eq!(ada.json("POST /versions/top/a").await["kind"], "folder");
    assert_eq!(ada.ok("PROPFIND /dav/top/a").await, before);
    assert_eq!(ada.paths("/top").await, ["/top/a"]);
    assert_eq!(ada.get("/top/a/b/c").await, b"new");
}

#[tokio::test]
async fn a_folder_deleted_file_by_file_is_restored_without_replacing_newer_files() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    for path in ["/a/1", "/a/2", "/a/b/3", "/a/z/4"] {
        ada.save(path, "old", None).await;
    }
    for path in ["/a/1", "/a/2", "/a/b/3", "/a/b", "/a/z", "/a"] {
        ada.ok(&format!("DELETE /dav{path}")).await;
    }
    let first_deletion = &ada.json("GET /versions/a/1").await[0]["version"];
    ada.ok("POST /versions/a").await;
    ada.save("/a/2", "new", None).await;
    ada.save("/a/z", "new", None).await;
    // Purge the version that created the folder `/a/b`, but keep the version of the file `/a/b/3`,
    // so that the restore has to recreate the folder.
    let folder = &ada.json("GET /versions/a/b").await[3];
    ada.ok(&format!("DELETE /versions/a/b?version={}", folder["version"])).await;

    ada.ok(&format!("POST /versions/a?version={first_deletion}")).await;
    for (path, content) in [("/a/1", b"old"), ("/a/2", b"new"), ("/a/b/3", b"old")] {
        assert_eq!(ada.get(path).await, content);
    }
    assert_eq!(ada.paths("/a").await, ["/a/1", "/a/2", "/a/b", "/a/z", "/a/z (conflict 1)"]);
    assert_eq!(ada.get("/a/z (conflict 1)/4").await, b"old");
}

#[tokio::test]
async fn a_folder_with_several_pages_of_entries_is_restored_completely() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.ok("MKCOL /dav/seed").await;
    let fill = sql!(
        "with recursive numbers(n) as (select 1 union all select n + 1 from numbers where n < 2100)
         insert into files
         select 'ada', 1, '/seed/' || n, 'folder', '', 0, 0, 0, '/seed', '[]', 0 from numbers"
    );
    database(&site.data).await.execute(fill).await.unwrap();
    assert_eq!(ada.transfer("COPY", "/seed", "/big").await, 201);

    ada.ok("DELETE /dav/big").await;
    ada.ok("POST /versions/big").await;
    assert_eq!(ada.ok("PROPFIND /dav/big").await.matches("<D:response>").count(), 2101);

    // Put a file where a large folder used to be. The restore has to rename that folder's 2,100
    // entries without running a query for each.
    ada.ok("MKCOL /dav/top").await;
    assert_eq!(ada.transfer("COPY", "/seed", "/top/big").await, 201);
    ada.ok("DELETE /dav/top/big").await;
    let deletion = &ada.json("GET /versions/top").await[0]["version"];
    ada.save("/top/big", "a file", None).await;

    let ada = Device::of(&site.nodes[..1], "ada").await;
    let before = ada.round_trips().await;
    ada.ok(&format!("POST /versions/top?version={deletion}")).await;
    assert!(ada.round_trips().await - before < 1000);
    assert_eq!(ada.get("/top/big").await, b"a file");
    let listing = ada.ok("PROPFIND /dav/top/big (conflict 1)").await;
    assert_eq!(listing.matches("<D:response>").count(), 2101);
}

#[tokio::test]
async fn the_history_tells_moves_from_deletions_and_copies() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let names = ["", "/b", "/b c", "/b/d", "/e"];
    for name in &names[2..] {
        ada.save(&format!("/a{name}"), "text", None).await;
    }
    ada.transfer("MOVE", "/a", "/moved").await;
    ada.transfer("COPY", "/moved", "/copy").await;
    ada.ok("DELETE /dav/moved").await;

    for name in names {
        let history = ada.json(&format!("GET /versions/moved{name}")).await;
        let old = history.as_array().unwrap().iter().find(|it| it["path"] == format!("/a{name}"));
        assert_eq!(old.unwrap()["moved_to"], format!("/moved{name}"));
    }
    for version in ada.history().await {
        let path = version["path"].as_str().unwrap();
        let is_deletion = version["kind"] == "deleted";
        let from = path.strip_prefix("/moved").filter(|_| !is_deletion);
        assert_eq!(version["moved_from"].as_str(), from.map(|name| format!("/a{name}")).as_deref());
        assert_eq!(version.get("moved_to").is_some(), is_deletion && path.starts_with("/a"));
    }
}

#[tokio::test]
async fn a_moved_file_can_restore_the_versions_of_its_former_path() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let first = ada.save("/folder/a", "first", None).await;
    let foreign = ada.save("/folder/other", "foreign", None).await;
    ada.put("/folder/a", "second").await;
    ada.transfer("MOVE", "/folder/a", "/folder/b").await;
    let later = ada.save("/folder/a", "later", None).await;
    ada.transfer("MOVE", "/folder", "/moved").await;

    for (version, expected) in [(foreign, 404), (later, 404), (first, 200)] {
        let restore = format!("POST /versions/moved/b?version={}", version["version"]);
        assert_eq!(ada.status(&restore).await, expected, "{version}");
    }
    assert_eq!(ada.get("/moved/b").await, b"first");
    assert_eq!(ada.paths("").await, ["/moved"]);
}
