//! Crashes, a full disk, a wrong clock, damaged chunks, and backups.

use std::cell::{Cell, RefCell};
use std::time::Duration;
use std::{fs, slice};

use common::db::sql;
use futures_util::future::join_all;
use reqwest::RequestBuilder;
use testing::{Data, FakeClock, SmallDisk, eventually, is_long, status, until};
use tokio::time::sleep;

use crate::support::{
    Device, FILES, GC_OFTEN, OPTIONS, Site, bytes, database, expire_uploads, hash, large,
    object_names, objects, random, run, start,
};
use crate::webdav::LOCK;

async fn succeeds(request: RequestBuilder) -> bool {
    request.send().await.is_ok_and(|response| response.status().is_success())
}

fn assert_intact(data: &Data) {
    let verified = run(data, &["--verify"]);
    assert!(verified.status.success(), "{verified:?}");
}

/// Uploads race with the garbage collection. They keep storing the same few contents, which the
/// garbage collection deletes each time the old versions are purged.
#[tokio::test]
async fn crashes_during_uploads_and_deletions_lose_nothing() {
    let mut site = Site::start(&GC_OFTEN);
    let ada = site.device("ada").await;
    let acknowledged = RefCell::new(Vec::new());
    let is_over = Cell::new(false);

    let content = |seed: u64| {
        random(
            seed,
            match seed % 16 {
                0 => 9_000_000,
                1..6 => 4000,
                _ => 30_000,
            },
        )
    };

    let writers = (0..3).map(async |writer| {
        for step in (0..).take_while(|_| !is_over.get()) {
            // Every fourth file is kept, and gets unique content. Each of the other files gets one
            // of 30 shared contents. No kept file uses those contents, so the garbage collection
            // can delete their chunks.
            let kept = step % 4 == 0;
            let seed = if kept { 1000 + 3 * step + writer } else { step % 40 };
            let path = format!("/{seed}-{writer}-{step}");
            if !succeeds(ada.request(&format!("PUT /dav{path}")).body(content(seed))).await {
                sleep(Duration::from_millis(50)).await;
            } else if kept {
                acknowledged.borrow_mut().push(path);
            } else {
                if let Ok(response) = ada.request(&format!("GET /dav{path}")).send().await {
                    assert_eq!(response.status(), 200);
                }
                succeeds(ada.request(&format!("DELETE /dav{path}"))).await;
                succeeds(ada.request("DELETE /versions")).await;
            }
        }
    });

    let crashes = async {
        for round in 0..if is_long() { 12 } else { 4 } {
            let goal = acknowledged.borrow().len() + 5;
            eventually("more files are saved", async || acknowledged.borrow().len() >= goal).await;
            sleep(Duration::from_millis(fastrand::u64(..500))).await;
            let count = site.nodes.len();
            site.nodes[round % count].kill();
            site.nodes[round % count].restart();
        }
        is_over.set(true);
    };

    tokio::join!(join_all(writers), crashes);

    let versions = ada.all_versions().await;
    for (path, bytes) in &versions {
        assert!(*bytes == content(path[1..].split('-').next().unwrap().parse().unwrap()), "{path}");
    }
    assert!(
        acknowledged.take().iter().all(|path| versions.iter().any(|version| version.0 == *path))
    );
    assert_intact(&site.data);

    // Delete everything, to check that the crashes have leaked neither objects nor quota.
    for path in ada.paths("").await {
        ada.ok(&format!("DELETE /files{path}")).await;
    }
    ada.ok("DELETE /versions").await;
    assert_eq!(ada.used().await, ada.unfinished().await);
    ada.ok("DELETE /uploads").await;
    assert_eq!(ada.used().await, 0);
    expire_uploads(&site.data).await;
    eventually("all is gone", async || object_names(&site.data).await.is_empty()).await;
}

#[tokio::test]
async fn garbage_collection_resumes_after_the_nodes_are_killed_and_restarted() {
    let mut site = Site::start(&GC_OFTEN);
    let ada = site.device("ada").await;
    ada.put("/file", large("text")).await;

    let chunks: Vec<_> = (0..60).map(|number| random(number, 17_000)).collect();
    for some in chunks.chunks(6) {
        join_all(some.iter().map(|chunk| bytes(ada.chunk(chunk)))).await;
    }

    expire_uploads(&site.data).await;
    until("the deletion begins", async || object_names(&site.data).await.len() <= chunks.len())
        .await;

    for node in &mut site.nodes {
        node.kill();
    }
    for node in &mut site.nodes {
        node.restart();
    }

    // All 60 chunks must be reported as missing, so that no upload relies on an object that is
    // deleted or about to be.
    let hashes: Vec<_> = chunks.iter().map(hash).collect();
    assert_eq!(ada.missing(&hashes).await, hashes);
    eventually("the deletion ends", async || object_names(&site.data).await.len() == 1).await;
    // Only `/file` is left. The quota counts its 20,000 bytes, plus 512 bytes for each of three
    // database rows: its version, part, and chunk.
    assert_eq!(ada.used().await, 3 * 512 + 20_000);
    assert!(ada.get("/file").await == large("text").as_bytes());
}

#[tokio::test]
async fn a_full_disk_refuses_uploads_and_keeps_all_versions() {
    let Some((node, disk)) = SmallDisk::start(FILES, &Data::local(), &OPTIONS) else { return };
    let ada = Device::of(slice::from_ref(&node), "ada").await;
    ada.put("/file", random(1, 2_000_000)).await;
    let before = ada.all_versions().await;

    disk.fill();
    assert_eq!(status(ada.request("PUT /dav/file").body(random(3, 100_000))).await, 503);
    assert_eq!(status(ada.chunk(random(3, 100_000))).await, 503);
    assert!(ada.all_versions().await == before);

    disk.free();
    ada.put("/file", "new").await;
    let before = ada.all_versions().await;
    assert_eq!(before.len(), 2);

    // Now upload a file that is too large for the disk, so that the disk fills up during the
    // upload.
    let used = ada.used().await;
    assert!(!succeeds(ada.request("PUT /dav/file").body(random(2, 70_000_000))).await);
    assert!(ada.all_versions().await == before);
    eventually("its chunks are released", async || ada.used().await == used).await;
}

#[tokio::test]
async fn no_file_version_is_lost_when_the_clock_jumps_by_a_year() {
    let Some(clock) = FakeClock::new("+0") else { return };
    let data = Data::local();
    let node = clock.start(FILES, &data, &[&OPTIONS[..], &GC_OFTEN].concat());
    let ada = Device::of(slice::from_ref(&node), "ada").await;
    ada.put("/file", "first").await;
    ada.put("/file", "second").await;
    bytes(ada.chunk(large("unfinished"))).await;

    clock.set("+365d");
    eventually("the unfinished upload expires", async || object_names(&data).await.is_empty())
        .await;
    assert_eq!(status(ada.list_of("/other", &[hash(large("unfinished"))], None)).await, 409);
    ada.put("/file", "third").await;
    bytes(ada.request("LOCK /dav/file").body(LOCK)).await;

    clock.set("-365d");
    ada.put("/file", "fourth").await;
    let contents: Vec<_> = ada.all_versions().await.into_iter().map(|version| version.1).collect();
    assert_eq!(contents, [&b"fourth"[..], b"third", b"second", b"first"]);
    assert_intact(&data);
}

#[tokio::test]
async fn a_damaged_chunk_gives_an_error_until_it_is_uploaded_again() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    let objects = objects(&site.data);
    let [good, flipped, lost] = ["good", "flipped", "lost"].map(large);
    let small = "small".to_owned();
    let files = [
        ("/good", &[&good][..]),
        ("/late", &[&good, &flipped]),
        ("/early", &[&flipped]),
        ("/lost", &[&lost]),
        ("/small", &[&small]),
    ];

    for (path, chunks) in files {
        join_all(chunks.iter().map(|chunk| bytes(ada.chunk(chunk)))).await;
        bytes(ada.list_of(path, &chunks.iter().map(hash).collect::<Vec<_>>(), None)).await;
    }

    assert_intact(&site.data);
    let used = ada.used().await;

    for name in object_names(&site.data).await {
        if name.contains(&hash(&flipped)) {
            objects.put(&name, large("flopped").into()).await.unwrap();
        } else if name.contains(&hash(&lost)) {
            objects.delete(&name).await.unwrap();
        }
    }
    let flip = sql!("update chunks set inline = :wrong where object is null", wrong = *b"smell");
    database(&site.data).await.execute(flip).await.unwrap();

    assert_eq!(ada.status("GET /dav/early").await, 500);
    assert_eq!(ada.status("GET /dav/small").await, 500);
    assert!(async { ada.request("GET /dav/late").send().await?.bytes().await }.await.is_err());
    assert_eq!(bytes(ada.request("GET /dav/late").header("range", "bytes=0-3")).await, b"good");
    let hashes = [&flipped, &lost].map(hash);
    assert_eq!(ada.missing(&hashes).await, hashes[..1]);

    let verified = run(&site.data, &["--verify"]);
    let mut lines: Vec<_> = str::from_utf8(&verified.stdout).unwrap().lines().collect();
    lines.sort_unstable();
    let expected =
        ["/early (version 3)", "/late (version 2)", "/lost (version 4)", "/small (version 5)"];
    assert_eq!(lines, expected.map(|version| format!("damaged: ada {version}")));
    assert!(!verified.status.success());

    for (path, content) in [("/early", &flipped), ("/lost", &lost), ("/small", &small)] {
        ada.put(path, content.clone()).await;
    }
    assert!(ada.get("/late").await == (good + &flipped).as_bytes());
    // Each of the three uploads adds a version, which counts as 512 bytes. Repairing the chunks
    // uses no extra quota.
    assert_eq!(ada.used().await, used + 3 * 512);
    assert_intact(&site.data);
}

#[cfg(unix)]
#[tokio::test]
async fn the_verify_option_lists_all_files_whose_objects_are_unreadable() {
    let data = Data::local();
    let node = [start(&data, &[])];
    let ada = Device::of(&node, "ada").await;
    for path in ["/a", "/b"] {
        ada.put(path, large(path)).await;
    }

    // Replace each object with a symlink to itself, so that reading it fails, as it would on a bad
    // sector.
    for name in object_names(&data).await {
        let path = data.directory().join("files-objects").join(name);
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
    }

    let named = String::from_utf8(run(&data, &["--verify"]).stdout).unwrap();
    assert!(named.contains("ada /a (") && named.contains("ada /b ("), "{named}");

    ada.put("/a", large("/a")).await;
    assert!(ada.get("/a").await == large("/a").as_bytes());
}

#[tokio::test]
async fn a_restored_database_has_all_backed_up_files_and_rejects_old_sync_cursors() {
    let data = Data::local();
    let place = Data::local();
    let mut node = start(&data, &[]);
    let ada = Device::of(slice::from_ref(&node), "ada").await;
    let backup = place.directory().join("backup");

    let [saved, unused] = ["saved", "unused"].map(|word| large(word).into_bytes());
    ada.put("/file", saved.clone()).await;
    bytes(ada.chunk(&unused)).await;
    assert!(data.back_up(FILES, &backup));

    ada.ok("DELETE /files/file").await;
    let cursor = ada.cursor().await;
    ada.ok("DELETE /versions").await;
    ada.ok("DELETE /uploads").await;
    eventually("the unused chunk is deleted", async || object_names(&data).await.len() == 1).await;

    // Restore only the database and leave the objects as they are, as you would if they were in S3.
    node.kill();
    for end in ["", "-wal", "-shm"] {
        let _ = fs::remove_file(data.directory().join(format!("files.db{end}")));
    }
    fs::copy(backup.join("files.db"), data.directory().join("files.db")).unwrap();
    node.restart();

    assert!(ada.get("/file").await == saved);
    // The restored database still lists the unused chunk, although its object is gone. Uploading
    // the same content must store it again.
    ada.put("/other", unused.clone()).await;
    assert!(ada.get("/other").await == unused);

    // The upload above got the same version number that the old cursor contains. Only the
    // database's epoch, which changes with each restore, shows that the cursor is stale.
    assert_eq!(ada.status(&format!("GET /changes?since={cursor}")).await, 410);
    assert_eq!(ada.status(&format!("DELETE /files/other?since={cursor}")).await, 410);

    // Finally, restore the whole backup, which must work without anything from the old directory.
    node.kill();
    fs::remove_dir_all(data.directory()).unwrap();
    fs::rename(backup, data.directory()).unwrap();
    node.restart();
    assert!(ada.all_versions().await == [("/file".to_owned(), saved)]);
}
