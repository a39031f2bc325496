//! A file's versions follow it through renames, moves, and an editor's saves.

use std::slice;

use testing::{Data, FakeClock};

use crate::support::{Device, FILES, OPTIONS, Site, each};

/// Returns the content of each version in the history of a path, newest first.
async fn contents(ada: &Device, path: &str) -> Vec<String> {
    let history = ada.json(&format!("GET /versions{path}")).await;
    let mut contents = Vec::new();
    for item in history.as_array().unwrap().iter().filter(|item| item["kind"] == "file") {
        let path = item["path"].as_str().unwrap();
        contents.push(ada.ok(&format!("GET /files{path}?version={}", item["version"])).await);
    }
    contents
}

/// Uploads a file twice, and returns the number of its first version.
async fn upload_twice(ada: &Device, path: &str) -> u64 {
    let first = ada.save(path, "first", None).await;
    ada.put(path, "second").await;
    first["version"].as_u64().unwrap()
}

async fn rename(ada: &Device, from: &str, to: &str) {
    assert!(ada.transfer("MOVE", from, to).await < 300);
}

#[tokio::test]
async fn a_purge_spares_the_files_that_once_had_the_path() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.save("/old/budget", "deleted", None).await;
    ada.ok("DELETE /files/old/budget").await;
    upload_twice(&ada, "/old/budget").await;
    rename(&ada, "/old/budget", "/budget-2026").await;
    ada.put("/old/budget", "new").await;

    assert_eq!(contents(&ada, "/old/budget").await, ["new"]);
    assert_eq!(ada.json("DELETE /versions/old/budget").await["purged"], 0);
    assert_eq!(contents(&ada, "/old").await, ["new", "deleted"]);

    ada.ok("DELETE /versions/old").await;
    assert_eq!(contents(&ada, "/budget-2026").await, ["second", "second", "first"]);
}

#[tokio::test]
async fn a_version_is_restored_where_its_file_is_now() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let first = upload_twice(&ada, "/shared/private").await;
    let lost = ada.save("/shared/notes/lost", "lost", None).await["version"].clone();
    ada.ok("DELETE /files/shared/notes/lost").await;
    rename(&ada, "/shared/private", "/private").await;
    rename(&ada, "/shared/notes", "/notes").await;

    let restored = ada.json(&format!("POST /versions/shared/private?version={first}")).await;
    assert_eq!(restored["path"], "/private");
    assert_eq!(ada.ok(&format!("GET /files/private?version={first}")).await, "first");
    assert_eq!(ada.get("/private").await, b"first");
    assert_eq!(ada.status("POST /versions/shared/private").await, 404);

    ada.ok(&format!("POST /versions/shared?version={lost}")).await;
    ada.ok("POST /versions/notes/lost").await;
    assert_eq!(ada.get("/notes/lost").await, b"lost");
    assert!(ada.paths("/shared").await.is_empty());
}

#[tokio::test]
async fn purging_a_folder_includes_the_versions_from_other_paths() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    upload_twice(&ada, "/report").await;
    upload_twice(&ada, "/box/deleted").await;
    ada.ok("DELETE /files/box/deleted").await;
    rename(&ada, "/report", "/box/report").await;
    rename(&ada, "/box", "/archive").await;

    ada.ok("DELETE /versions/archive").await;
    assert_eq!(each(&ada.json("GET /versions").await, "path"), ["/archive/report", "/archive"]);
}

#[tokio::test]
async fn a_renamed_folder_gets_back_only_what_it_had() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    for path in ["/secret", "/a/1", "/a/2"] {
        ada.save(path, "text", None).await;
    }
    ada.ok("DELETE /dav/a/1").await;
    let deletion = &ada.json("GET /versions/a").await[0]["version"];
    ada.ok("DELETE /dav/a/2").await;
    rename(&ada, "/secret", "/a/secret").await;
    ada.ok("DELETE /dav/a/secret").await;
    rename(&ada, "/a", "/b").await;

    ada.ok(&format!("POST /versions/b?version={deletion}")).await;
    assert_eq!(ada.paths("").await, ["/b"]);
    assert_eq!(ada.paths("/b").await, ["/b/1", "/b/2"]);
}

#[tokio::test]
async fn a_folder_gets_nothing_from_the_one_whose_name_it_took() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    for path in ["/final/secret", "/draft/1", "/draft/2"] {
        ada.save(path, "text", None).await;
    }
    ada.ok("DELETE /dav/draft/1").await;
    let deletion = &ada.json("GET /versions/draft").await[0]["version"];
    let last_edit = &ada.save("/draft/3", "text", None).await["version"];
    rename(&ada, "/draft", "/final").await;

    for version in [deletion, last_edit] {
        ada.ok(&format!("POST /versions/final?version={version}")).await;
        assert_eq!(ada.paths("/final").await, ["/final/1", "/final/2", "/final/3"]);
    }

    let history = ada.history().await;
    let secret = history.iter().find(|item| item["path"] == "/final/secret");
    ada.ok(&format!("POST /versions/final?version={}", secret.unwrap()["version"])).await;
    assert_eq!(ada.paths("/final").await, ["/final/secret"]);
    assert_eq!(ada.paths("/final (conflict 1)").await.len(), 3);
}

#[tokio::test]
async fn a_deleted_file_does_not_replace_the_file_that_has_its_name() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let first = upload_twice(&ada, "/offer").await;
    ada.ok("DELETE /files/offer").await;
    ada.put("/offer", "public").await;

    let restored = ada.json(&format!("POST /versions/offer?version={first}")).await;
    assert_eq!(restored["path"], "/offer (conflict 1)");
    assert_eq!(contents(&ada, "/offer (conflict 1)").await, ["first", "second", "first"]);
    assert_eq!(contents(&ada, "/offer").await, ["public"]);
}

#[tokio::test]
async fn only_a_quick_save_with_a_temporary_name_joins_two_files() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let node = clock.start(FILES, &Data::local(), &OPTIONS);
    let ada = Device::of(slice::from_ref(&node), "ada").await;

    let mut offset = 0;
    let cases = [
        ("~WRL0001.TMP", 0, true),
        ("plan.txt~", 30, true),
        ("plan.txt.sb-1a2b", 0, true),
        (".plan.txt.swp", 0, true),
        ("plan.txt~", 61, false),
        ("plan-2026.txt", 0, false),
        ("plan.txt (old)", 0, false),
    ];
    for (case, (name, gap, is_save)) in cases.into_iter().enumerate() {
        let [first, second] = ["backup", "new"].map(|way| format!("/{case}-{way}"));
        ada.save(&format!("{first}/plan.txt"), "old", None).await;
        ada.save(&format!("{second}/plan.txt"), "old", None).await;
        rename(&ada, &format!("{first}/plan.txt"), &format!("{first}/{name}")).await;
        ada.ok(&format!("DELETE /dav{second}/plan.txt")).await;

        offset += gap;
        clock.set(&format!("+{offset}"));
        ada.put(&format!("{first}/plan.txt"), "new").await;
        ada.ok(&format!("DELETE /dav{first}/{name}")).await;
        ada.put(&format!("{second}/{name}"), "new").await;
        rename(&ada, &format!("{second}/{name}"), &format!("{second}/plan.txt")).await;

        for folder in [first, second] {
            let path = format!("{folder}/plan.txt");
            assert_eq!(ada.json(&format!("GET /versions{path}")).await[0]["is_latest"], true);
            assert_eq!(contents(&ada, &path).await.contains(&"old".into()), is_save, "{path}");

            ada.ok(&format!("DELETE /dav{folder}")).await;
            ada.ok(&format!("POST /versions{folder}")).await;
            assert_eq!(ada.paths(&folder).await, slice::from_ref(&path));
            assert_eq!(ada.get(&path).await, b"new");
        }
    }
}

#[tokio::test]
async fn a_move_is_refused_if_a_deleted_file_would_get_too_long_a_path() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let name = format!("/{}", "n".repeat(250));
    ada.save(&format!("/a{}", name.repeat(4)), "text", None).await;
    ada.ok(&format!("DELETE /files/a{name}")).await;

    assert_eq!(ada.transfer("MOVE", "/a", &name).await, 413);
    ada.ok("DELETE /versions/a").await;
    assert_eq!(ada.transfer("MOVE", "/a", &name).await, 201);
}
