//! Crashes under load, a wrong clock, a full disk, an outage of the database, and backups.

use std::fs;
use std::time::Duration;

use common::db::sql;
use serde_json::json;
use testing::{Data, FakeClock, Program, SmallDisk, eventually, program, status};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::support::{
    NO_WORKER, PASSWORD, SAMPLE, User, VIDEO, download, get, http, is_postgres, new_data, open_db,
    start, text, until_nothing_is_left_over,
};
use crate::tools::{Tools, padded_clip, tiny_clip};

/// Keeps uploading `file` and posting comments until the node is gone. Returns the last upload
/// offset and the last comment number that the node acknowledged.
async fn write_until_crash(ada: &User, id: &str, file: &[u8]) -> (usize, Option<u64>) {
    let upload = async {
        let mut offset = ada.offset(id).await;
        while let Ok(response) = ada.patch(id, offset, &file[offset..][..1000]).send().await {
            assert_eq!(response.status(), 204);
            offset += 1000;
        }
        offset
    };
    let comments = async {
        let mut last = None;
        let text = json!({ "text": "Hello" });
        while let Ok(response) =
            ada.request("POST /videos/sample/comments").json(&text).send().await
            && let Ok(comment) = response.json::<serde_json::Value>().await
        {
            last = comment["number"].as_u64();
        }
        last
    };
    tokio::join!(upload, comments)
}

#[tokio::test]
async fn crashes_under_load_lose_nothing_that_was_acknowledged() {
    let Some(file) = padded_clip(5 << 20) else { return };
    let data = new_data();
    let mut node = start(&data, &["--limit", "unlimited"]);
    let ada = User::new(&node, "ada").await;
    let id = ada.create("Survivor", file.len()).await;

    for (round, method) in [(1, "PUT"), (2, "DELETE"), (3, "PUT")] {
        let crash = async {
            let goal = ada.offset(&id).await + 5000;
            eventually("the upload has moved", async || ada.offset(&id).await > goal).await;
            assert_eq!(status(ada.request(&format!("{method} /videos/sample/like"))).await, 204);
            node.kill();
        };
        let ((offset, comment), ()) = tokio::join!(write_until_crash(&ada, &id, &file), crash);
        node.restart();
        assert!(ada.offset(&id).await >= offset);
        assert!(get(&node, "/videos/sample/comments").await[0]["number"].as_u64() >= comment);
        assert_eq!(ada.video("sample").await["likes"], round % 2);
    }

    let offset = ada.offset(&id).await;
    assert_eq!(status(ada.patch(&id, offset, &file[offset..])).await, 204);
    until_nothing_is_left_over(&data, &ada.until(&id, "ready").await).await;
}

#[tokio::test]
async fn a_clock_jump_of_a_year_loses_no_upload_and_keeps_videos_in_upload_order() {
    let Some(file) = tiny_clip() else { return };
    let Some(clock) = FakeClock::new("+0") else { return };
    // Use `Data::new` instead of `new_data`, so that the objects are in a directory. S3 would
    // reject the requests of a node with a wrong clock.
    let node = clock.start(VIDEO, &Data::new(), &PASSWORD);
    let ada = User::new(&node, "ada").await;

    let offsets = ["+365d", "-365d", "+0"];
    for offset in offsets {
        let id = ada.create(offset, file.len()).await;
        assert_eq!(status(ada.patch(&id, 0, &file[..100])).await, 204);
        clock.set(offset);
        assert_eq!(status(ada.patch(&id, 100, &file[100..])).await, 204);
        ada.until(&id, "ready").await;
    }

    let videos = get(&node, "/videos").await;
    for (at, offset) in offsets.iter().rev().enumerate() {
        assert_eq!(videos[at]["title"], *offset);
        download(&node, text(&videos[at]["mp4"])).await;
    }
}

#[tokio::test]
async fn uploads_and_transcoding_recover_after_a_full_disk() {
    let wait = "echo >>$here/runs; while [ ! -e $here/go ]; do sleep 0.1; done";
    let Some(tools) = Tools::with_ffmpeg(wait) else { return };
    let video = tools.path("video").display().to_string();
    // Use `Data::new` instead of `new_data`, so that the objects are not in S3, but share the small
    // disk with ffmpeg.
    let Some((node, disk)) = SmallDisk::start(&video, &Data::new(), &PASSWORD) else { return };
    let ada = User::new(&node, "ada").await;
    let file = tiny_clip().unwrap();
    let first = ada.upload("First", &file).await;
    let second = ada.create("Second", file.len()).await;
    let is_running = tools.until_ffmpeg_runs().await;

    disk.fill();
    assert_eq!(status(ada.patch(&second, 0, &file)).await, 503);
    assert_eq!(ada.offset(&second).await, 0);
    download(&node, &format!("{SAMPLE}/0-1.m4s")).await;
    fs::write(tools.path("go"), "").unwrap();
    eventually("ffmpeg has failed", async || !is_running()).await;

    disk.free();
    ada.until(&first, "ready").await;
    assert!(fs::read(tools.path("runs")).unwrap().len() > 1, "the first run has failed");
    assert_eq!(status(ada.patch(&second, 0, &file)).await, 204);
    ada.until(&second, "ready").await;
}

/// Starts a proxy in front of PostgreSQL. Returns its URL, and a switch that makes it stop
/// forwarding.
async fn proxy(store: &str) -> (String, watch::Sender<bool>) {
    let server = store.split(['@', '/']).rev().nth(1).unwrap().to_owned();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = store.replace(&server, &listener.local_addr().unwrap().to_string());

    let (switch, is_silent) = watch::channel(false);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut server = TcpStream::connect(&server).await.unwrap();
            let mut is_silent = is_silent.clone();
            tokio::spawn(async move {
                tokio::select! {
                    biased;
                    _ = async { is_silent.wait_for(|&is_silent| is_silent).await.is_ok() } => {
                        std::future::pending::<()>().await;
                    }
                    _ = copy_bidirectional(&mut client, &mut server) => {}
                }
            });
        }
    });
    (url, switch)
}

/// To simulate the outage, the test makes PostgreSQL stop answering. That is not possible with
/// SQLite, so there it renames the `videos` table instead.
#[tokio::test(flavor = "multi_thread")]
async fn cached_segments_keep_playing_while_the_database_is_down() {
    let data = Data::new();
    let (node, switch) = match data.postgres() {
        Some(store) => {
            let (url, switch) = proxy(store).await;
            (start(&Data::local(), &["--workers", "0", "--store", &url]), Some(switch))
        }
        None => (start(&data, &NO_WORKER), None),
    };
    let files = ["master.m3u8", "media_0.m3u8", "0-1.m4s"].map(|file| format!("{SAMPLE}/{file}"));
    for file in &files {
        download(&node, file).await;
    }

    if let Some(switch) = &switch {
        switch.send_replace(true);
    } else {
        open_db(&data).await.execute(sql!("alter table videos rename to lost")).await.unwrap();
    }
    // Wait until the node's cached database result has expired. For the first 5 s, the node would
    // use that result even without an outage, so the downloads below would prove nothing.
    let expiry = sleep(Duration::from_secs(6));
    let (listing, ()) = tokio::join!(status(http().get(node.url("/videos"))), expiry);
    assert_eq!(listing, 503);

    for file in &files {
        download(&node, file).await;
    }
    download(&node, &format!("{SAMPLE}/0-2.m4s")).await;
    assert_eq!(status(http().get(node.url("/readyz"))).await, 200);
}

#[tokio::test]
async fn the_backup_report_lists_a_missing_original() {
    let data = Data::new();
    let node = start(&data, &NO_WORKER);
    let ada = User::new(&node, "ada").await;
    let id = ada.create("Waiting", 4).await;
    assert_eq!(status(ada.patch(&id, 0, b"film")).await, 204);
    fs::remove_dir_all(data.directory().join("video-objects/uploads")).unwrap();

    let place = Data::local();
    let backup = place.directory().join("backup");
    assert!(!data.back_up(VIDEO, &backup));
    let report = fs::read_to_string(backup.join("BACKUP.txt")).unwrap();
    assert!(report.contains(&format!("left out: the object uploads/{id}/")), "{report}");
}

fn restore_backup_of(data: &Data) -> impl FnOnce() -> Program + use<> {
    let place = Data::local();
    let restored = Data::new();
    let backup = place.directory().join("backup");
    assert!(data.back_up(VIDEO, &backup));
    // A backup does not contain the objects in S3, so the restored node uses the original node's
    // bucket.
    let objects = data.objects().map(String::from);

    move || {
        let _place = place;
        if is_postgres(&restored) {
            let dump = backup.join("postgres.sql");
            program("psql", &[&restored.store("video"), "--file", dump.to_str().unwrap()]);
        }
        fs::rename(backup, restored.directory()).unwrap();
        start(&restored, &objects.iter().flat_map(|url| ["--objects", url]).collect::<Vec<_>>())
    }
}

#[tokio::test]
async fn after_restoring_a_backup_videos_play_and_uploads_can_be_resumed() {
    let Some(file) = tiny_clip() else { return };
    let data = new_data();
    let node = start(&data, &NO_WORKER);
    let ada = User::new(&node, "ada").await;
    let waiting = ada.upload("Whole", &file).await;
    let half = ada.create("Half", file.len()).await;
    assert_eq!(status(ada.patch(&half, 0, &file[..100])).await, 204);

    let restore = restore_backup_of(&data);
    assert_eq!(status(ada.patch(&half, 100, &file[100..200])).await, 204);
    let forgotten = ada.create("Later", 1).await;
    drop(node);

    let node = restore();
    let ada = ada.at(&node);
    download(&node, &format!("{SAMPLE}/0-1.m4s")).await;
    assert_ne!(ada.create("New", 1).await, forgotten);
    assert_eq!(status(ada.patch(&forgotten, 0, b"a")).await, 404);
    assert_eq!(status(ada.patch(&half, 200, &file[200..])).await, 409);
    assert_eq!(status(ada.patch(&half, ada.offset(&half).await, &file[100..])).await, 204);
    for id in [waiting, half] {
        assert_eq!(ada.until(&id, "ready").await["media"]["seconds"], 3.0);
    }
}
