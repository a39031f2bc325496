//! Tests that users share the workers fairly, based on the estimated time to transcode their
//! videos.

use std::fs;
use std::time::{Duration, Instant};

use common::db::sql;
use futures_util::future::join_all;
use testing::{Data, eventually, installed, is_long, status};

use crate::support::{User, new_data, open_db, start};
use crate::tools::{Tools, long_clip, tiny_clip};

/// Returns tools in which ffmpeg is faked for 360p videos. The fake logs the video's duration,
/// waits until the file `go` exists, and then crashes. Hours of video thus take no CPU time.
fn tools_that_hold_360p() -> Option<Tools> {
    Tools::with_ffmpeg(
        r#"case "$*" in *scale=640*)
               all="$*"; seconds=${all##* -t }; echo ${seconds%%.*} >>$here/started
               while [ ! -e $here/go ]; do sleep 0.2; done
               ulimit -c 0; kill -SEGV $$
           esac"#,
    )
}

fn started(tools: &Tools) -> Vec<u32> {
    let lines = fs::read_to_string(tools.path("started")).unwrap_or_default();
    lines.lines().map(|seconds| seconds.parse().unwrap()).collect()
}

async fn until_bulk_jobs(data: &Data, count: u32) {
    let db = open_db(data).await;
    eventually("all videos have their estimates", async || {
        db.one::<u32>(sql!("select count(*) from jobs where queue = 'bulk'")).await.unwrap()
            == count
    })
    .await;
}

#[tokio::test]
async fn a_short_clip_starts_while_three_other_users_have_hours_queued() {
    let Some(tools) = tools_that_hold_360p() else { return };
    let data = new_data();
    let node = tools.start(&data, &[]);
    let ada = User::new(&node, "ada").await;

    // Each of three users uploads one long video, and two clips that look cheap but never finish.
    let files = [14_000, 2, 2].map(|seconds| long_clip(seconds).unwrap());
    for name in ["carol", "dan", "eve"] {
        let user = ada.add_user(name).await;
        for file in &files {
            user.upload("Backlog", file).await;
        }
    }
    until_bulk_jobs(&data, 3).await;
    eventually("each user has a worker", async || started(&tools).len() == 4).await;

    let file = tiny_clip().unwrap();
    let start = Instant::now();
    ada.publish("Clip", &file).await;
    println!("the clip was published after {:.1?}", start.elapsed());
    // The README requires only that transcoding of the clip starts within 10 s. With
    // `VOUSSOIR_LONG`, the machine has no other load, so the clip must even be published in that
    // time.
    if is_long() {
        assert!(start.elapsed() < Duration::from_secs(10));
    } else {
        testing::skip("the time limit needs VOUSSOIR_LONG=1");
    }
    assert_eq!(started(&tools).len(), 4);
}

#[tokio::test]
async fn users_get_equal_shares_of_the_estimated_transcoding_time() {
    let Some(tools) = tools_that_hold_360p() else { return };
    let data = new_data();
    let node = tools.start(&data, &[]);
    let ada = User::new(&node, "ada").await;
    let bob = User::new(&node, "bob").await;

    ada.add_user("carol").await.upload("First", &long_clip(5000).unwrap()).await;
    eventually("the worker is busy", async || started(&tools).len() == 1).await;
    ada.upload("Expensive", &long_clip(10_000).unwrap()).await;
    let cheap = long_clip(4000).unwrap();
    for _ in 0..3 {
        bob.upload("Cheap", &cheap).await;
    }
    until_bulk_jobs(&data, 5).await;

    fs::write(tools.path("go"), "").unwrap();
    eventually("all videos have started", async || started(&tools).len() == 5).await;
    assert_eq!(started(&tools), [5000, 4000, 4000, 10_000, 4000]);
}

#[tokio::test]
async fn a_user_occupies_at_most_one_worker_per_queue_across_all_nodes() {
    let Some(tools) = tools_that_hold_360p() else { return };
    let data = new_data();
    let nodes = [(); 2].map(|()| tools.start(&data, &[]));
    let ada = User::new(&nodes[0], "ada").await;

    let first = ada.upload("First", &long_clip(4000).unwrap()).await;
    eventually("the first video has started", async || started(&tools) == [4000]).await;
    ada.at(&nodes[1]).upload("Second", &long_clip(5000).unwrap()).await;
    until_bulk_jobs(&data, 2).await;

    User::new(&nodes[0], "bob").await.upload("Other", &long_clip(6000).unwrap()).await;
    eventually("the other worker is busy", async || started(&tools).len() == 2).await;
    assert_eq!(status(ada.request(&format!("DELETE /videos/{first}"))).await, 204);
    eventually("the next video has started", async || started(&tools).len() == 3).await;
    assert_eq!(started(&tools), [4000, 6000, 5000]);
}

#[tokio::test]
async fn deleting_queued_videos_on_two_nodes_does_not_keep_other_videos_from_being_processed() {
    if !installed("ffmpeg") {
        return;
    }
    let data = new_data();
    let nodes = [(); 2].map(|()| start(&data, &["--workers", "0"]));
    let ada = User::new(&nodes[0], "ada").await;

    let uploads = nodes.iter().map(async |node| {
        let ada = ada.at(node);
        for _ in 0..10 {
            let id = ada.upload("Deleted", b"a").await;
            assert_eq!(status(ada.request(&format!("DELETE /videos/{id}"))).await, 204);
        }
        ada.upload("Kept", b"a").await
    });
    let kept = join_all(uploads).await;

    let _worker = start(&data, &[]);
    for id in kept {
        ada.until(&id, "failed").await;
    }
}
