//! A folder inherits nothing from a deleted folder that had its name.

use common::db::sql;
use serde_json::Value;
use testing::Data;

use crate::support::{Device, Site, database, each, start, undo_third_step};

/// Deletes a folder with the file `sub/old`, and creates a folder of the same name with the file
/// `sub/new`. Returns the numbers of the old file's version and of the deletion.
async fn reuse(ada: &Device, folder: &str) -> (Value, Value) {
    let version = ada.save(&format!("{folder}/sub/old"), "old", None).await["version"].clone();
    let deletion = ada.delete(folder).await;
    ada.save(&format!("{folder}/sub/new"), "new", None).await;
    (version, deletion)
}

#[tokio::test]
async fn a_purge_spares_the_files_of_a_deleted_namesake() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let (version, deletion) = reuse(&ada, "/a").await;

    for path in ["/a", "/a/sub"] {
        for query in [String::new(), format!("?version={version}")] {
            assert_eq!(ada.json(&format!("DELETE /versions{path}{query}")).await["purged"], 0);
        }
    }
    assert_eq!(each(&ada.json("GET /versions/a").await, "path"), ["/a/sub/new", "/a/sub", "/a"]);

    ada.delete("/a").await;
    assert_eq!(ada.json("DELETE /versions/a").await["purged"], 6);
    ada.ok(&format!("POST /versions/a?version={deletion}")).await;
    assert_eq!(ada.paths("/a/sub").await, ["/a/sub/old"]);
}

/// Once a deleted folder is purged, its path means its namesake, which a retry would destroy.
#[tokio::test]
async fn a_purge_that_has_removed_its_folder_cannot_fail() {
    let data = Data::local();
    let nodes = [start(&data, &[])];
    let ada = Device::of(&nodes, "ada").await;
    reuse(&ada, "/a").await;
    ada.delete("/a").await;

    let db = database(&data).await;
    let outage = "create trigger outage before update on owners
        when new.seq = old.seq and (select count(*) from trash where path = '/a') = 1
        begin select raise(abort, 'outage'); end";
    db.execute(sql!(outage)).await.unwrap();
    assert_eq!(ada.status("DELETE /versions/a").await, 200);

    db.execute(sql!("drop trigger outage")).await.unwrap();
    ada.ok("POST /versions/a").await;
    assert_eq!(ada.paths("/a/sub").await, ["/a/sub/old"]);
}

#[tokio::test]
async fn no_restore_merges_a_folder_into_its_namesake() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;

    for case in 0..5 {
        let folder = &format!("/v1.{case}");
        let (version, deletion) = reuse(&ada, folder).await;
        ada.share(folder).await;
        let (below, query) = match case {
            0 => ("", format!("?version={deletion}")),
            1 => ("", format!("?version={version}")),
            2 => ("/sub", format!("?version={version}")),
            3 => ("/sub/old", format!("?version={version}")),
            _ => ("/sub/old", String::new()),
        };

        let restored = ada.json(&format!("POST /versions{folder}{below}{query}")).await;
        assert_eq!(restored["path"], format!("{folder} (conflict 1){below}"));
        assert_eq!(ada.get(&format!("{folder} (conflict 1)/sub/old")).await, b"old");
        assert_eq!(ada.paths(&format!("{folder}/sub")).await, [format!("{folder}/sub/new")]);
    }
}

#[tokio::test]
async fn a_restored_folder_takes_its_name_back() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let (_, deletion) = reuse(&ada, "/a").await;
    ada.save("/a/gone", "gone", None).await;
    ada.delete("/a/gone").await;

    for _ in 0..2 {
        assert_eq!(ada.json(&format!("POST /versions/a?version={deletion}")).await["path"], "/a");
        assert_eq!(ada.paths("").await, ["/a", "/a (conflict 1)"]);
        assert_eq!(ada.paths("/a/sub").await, ["/a/sub/old"]);
        assert_eq!(ada.paths("/a (conflict 1)/sub").await, ["/a (conflict 1)/sub/new"]);
    }

    assert_eq!(ada.status("POST /versions/a/gone").await, 404);
    ada.ok("DELETE /versions/a").await;
    ada.ok("POST /versions/a (conflict 1)/gone").await;
}

#[tokio::test]
async fn a_shared_or_locked_namesake_keeps_its_name() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;

    for case in 0..3 {
        let folder = &format!("/{case}/a");
        let (_, deletion) = reuse(&ada, folder).await;
        let new = &format!("{folder}/sub/new");
        match case {
            0 => ada.share(&format!("/{case}")).await,
            1 => ada.share(new).await,
            _ => ada.lock(new, "0").await,
        };

        let line = format!("POST /versions{folder}?version={deletion}&publish=true");
        assert_eq!(ada.json(&line).await["path"], format!("{folder} (conflict 1)"));
        assert_eq!(ada.get(new).await, b"new");
    }
}

#[tokio::test]
async fn a_folder_returns_beside_a_file_with_all_its_deleted_content() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.save("/notes/earlier", "earlier", None).await;
    ada.save("/notes/later", "later", None).await;
    ada.delete("/notes/earlier").await;
    let deletion = ada.delete("/notes").await;
    ada.put("/notes", "a file").await;

    ada.ok(&format!("POST /versions/notes?version={deletion}")).await;
    assert_eq!(ada.paths("/notes (conflict 1)").await, ["/notes (conflict 1)/later"]);
    ada.ok("POST /versions/notes (conflict 1)/earlier").await;
    assert_eq!(ada.get("/notes (conflict 1)/earlier").await, b"earlier");
}

#[tokio::test]
async fn a_folder_without_versions_keeps_its_deleted_files() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let (version, _) = reuse(&ada, "/a").await;
    for item in ada.history().await.iter().filter(|item| item["path"] != "/a/sub/old") {
        ada.ok(&format!("DELETE /versions?version={}", item["version"])).await;
    }

    ada.ok("DELETE /versions/a").await;
    let restored = ada.json(&format!("POST /versions/a/sub/old?version={version}")).await;
    assert_eq!(restored["path"], "/a (conflict 1)/sub/old");
}

#[tokio::test]
async fn an_edit_or_a_save_takes_no_history_from_a_namesake() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let base = ada.save("/a/edited", "old", None).await;
    ada.save("/a/saved", "old", None).await;
    let deletion = ada.delete("/a").await;
    ada.ok("MKCOL /dav/a").await;

    ada.save("/a/edited", "new", base["etag"].as_str()).await;
    ada.put("/a/saved.tmp", "new").await;
    ada.transfer("MOVE", "/a/saved.tmp", "/a/saved").await;
    ada.ok("DELETE /versions/a").await;

    ada.ok(&format!("POST /versions/a?version={deletion}")).await;
    for name in ["edited", "saved"] {
        assert_eq!(ada.get(&format!("/a/{name}")).await, b"old");
    }
}

#[tokio::test]
async fn an_edit_of_a_deleted_file_brings_back_its_own_folder() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let base = ada.save("/a/b/edited", "old", None).await;
    ada.save("/a/other", "other", None).await;
    ada.delete("/a").await;

    assert_eq!(ada.save("/a/b/edited", "new", base["etag"].as_str()).await["id"], base["id"]);
    assert_eq!(ada.json("POST /versions/a/other").await["path"], "/a/other");
}

#[tokio::test]
async fn an_id_names_a_history_whose_path_is_taken() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    reuse(&ada, "/a").await;
    let id = ada.history().await.pop().unwrap()["id"].clone();

    let history = ada.json(&format!("GET /versions?id={id}")).await;
    let paths = ["/a", "/a/sub", "/a/sub/old", "/a/sub/old", "/a/sub", "/a"];
    assert_eq!(each(&history, "path"), paths);
    assert_eq!(ada.status(&format!("DELETE /versions/a?id={id}")).await, 422);

    for expected in [6, 0] {
        assert_eq!(ada.json(&format!("DELETE /versions?id={id}")).await["purged"], expected);
    }
    assert_eq!(ada.history().await.len(), 3);
}

/// Before the third step of the schema, a deleted folder was forgotten with its last version.
#[tokio::test]
async fn the_migration_brings_back_the_folders_of_deleted_files() {
    let data = Data::new().with_objects();
    let nodes = [start(&data, &[])];
    let ada = Device::of(&nodes, "ada").await;
    let (version, _) = reuse(&ada, "/a").await;
    for path in ["/b/ü/ü/1", "/b/ü/ü/2", "/b/ü/3", "/c/ü/4"] {
        ada.save(path, "text", None).await;
    }
    ada.delete("/b/ü").await;
    ada.delete("/c").await;
    let cursor = ada.cursor().await;
    drop(nodes);

    let db = database(&data).await;
    for statement in [
        "delete from versions where file in (select file from trash
             where path in ('/a/sub', '/b/ü', '/b/ü/ü', '/c/ü'))",
        "delete from trash where file not in (select file from versions)",
        "update trash set folder = 0 where path = '/b/ü/ü/2'",
    ] {
        db.execute(sql!(statement)).await.unwrap();
    }
    undo_third_step(&data).await;

    let nodes = [start(&data, &[])];
    let ada = Device::of(&nodes, "ada").await;
    assert_eq!(ada.status(&format!("GET /changes?since={cursor}")).await, 200);
    assert_eq!(ada.json("DELETE /versions/a").await["purged"], 0);
    let restored = ada.json(&format!("POST /versions/a/sub/old?version={version}")).await;
    assert_eq!(restored["path"], "/a (conflict 1)/sub/old");

    ada.transfer("MOVE", "/b", "/moved").await;
    ada.ok("POST /versions/moved/ü").await;
    assert_eq!(ada.paths("/moved/ü/ü").await, ["/moved/ü/ü/1", "/moved/ü/ü/2"]);
    assert_eq!(ada.paths("/moved/ü").await, ["/moved/ü/3", "/moved/ü/ü"]);

    assert_eq!(ada.json("DELETE /versions/c").await["purged"], 4);
    assert_eq!(db.one::<i64>(sql!("select count(*) from trash")).await.unwrap(), 0);
}
