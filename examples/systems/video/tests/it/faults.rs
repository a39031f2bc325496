//! Crashes under load, a wrong clock, a full disk, and a restored backup.

use std::fs;
use std::process::Command;

use serde_json::json;
use testing::{Data, FakeClock, Program, SmallDisk, eventually, program, status};

use crate::support::{
    NO_WORKER, PASSWORD, Person, SAMPLE, VIDEO, download, get, is_postgres, new_data, start, text,
    until_nothing_is_left_over,
};
use crate::tools::{Tools, padded_clip, tiny_clip};

/// Uploads and comments until the node is gone. Returns the last offset and comment that it has acknowledged.
async fn write_until_crash(ada: &Person, id: &str, file: &[u8]) -> (usize, Option<u64>) {
    let upload = async {
        let mut offset = ada.offset(id).await;
        while let Ok(response) = ada.patch(id, offset, &file[offset..][..1000]).send().await {
            assert_eq!(response.status(), 204);
            offset += 1000;
        }
        offset
    };
    let comments = async {
        let (mut last, text) = (None, json!({ "text": "Hello" }));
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
    let (Some(file), data) = (padded_clip(5 << 20), new_data()) else { return };
    let mut node = start(&data, &["--limit", "unlimited"]);
    let ada = Person::new(&node, "ada").await;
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
async fn a_clock_that_jumps_by_a_year_loses_no_upload_and_changes_no_order() {
    let (Some(file), Some(clock)) = (tiny_clip(), FakeClock::new("+0")) else { return };
    // The objects are in a folder, because S3 refuses the requests of a node with a wrong clock.
    let node = clock.start(VIDEO, &Data::new(), &PASSWORD);
    let (ada, offsets) = (Person::new(&node, "ada").await, ["+365d", "-365d", "+0"]);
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
async fn a_full_disk_stops_uploads_and_ffmpeg_only_for_a_while() {
    let wait = "echo >>$here/runs; while [ ! -e $here/go ]; do sleep 0.1; done";
    let Some(tools) = Tools::with_ffmpeg(wait) else { return };
    let video = tools.path("video").display().to_string();
    // The objects are in a folder, so that they share the disk with ffmpeg.
    let Some((node, disk)) = SmallDisk::start(&video, &Data::new(), &PASSWORD) else { return };
    let (ada, file) = (Person::new(&node, "ada").await, tiny_clip().unwrap());
    let (first, second) =
        (ada.upload("First", &file).await, ada.create("Second", file.len()).await);
    let is_running = tools.until_ffmpeg_runs().await;

    disk.fill();
    assert_eq!(status(ada.patch(&second, 0, &file)).await, 503);
    assert_eq!(ada.offset(&second).await, 0);
    download(&node, &format!("{SAMPLE}/0-1.m4s")).await;
    fs::write(tools.path("go"), "").unwrap();
    eventually("ffmpeg has failed", async || !is_running()).await;

    disk.free();
    ada.until(&first, "ready").await;
    // One run has failed, and a video needs two.
    assert!(fs::read(tools.path("runs")).unwrap().len() > 2);
    assert_eq!(status(ada.patch(&second, 0, &file)).await, 204);
    ada.until(&second, "ready").await;
}

fn restore_backup_of(data: &Data) -> impl FnOnce() -> Program + use<> {
    let (place, restored) = (Data::local(), Data::new());
    let backup = place.folder().join("backup");
    let status = Command::new(VIDEO).args(data.options()).arg("--backup").arg(&backup).status();
    assert!(status.unwrap().success());
    // A backup contains no objects of S3, so these stay as they are.
    let objects = data.objects().map(String::from);
    move || {
        let _place = place;
        if is_postgres(&restored) {
            let dump = backup.join("postgres.sql");
            program("psql", &[&restored.store("video"), "--file", dump.to_str().unwrap()]);
        }
        fs::rename(backup, restored.folder()).unwrap();
        start(&restored, &objects.iter().flat_map(|url| ["--objects", url]).collect::<Vec<_>>())
    }
}

#[tokio::test]
async fn a_restored_backup_plays_and_continues_its_uploads() {
    let (Some(file), data) = (tiny_clip(), new_data()) else { return };
    let node = start(&data, &NO_WORKER);
    let ada = Person::new(&node, "ada").await;
    let (waiting, half) = (ada.upload("Whole", &file).await, ada.create("Half", file.len()).await);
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
