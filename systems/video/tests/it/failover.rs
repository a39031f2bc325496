//! Tests in which PostgreSQL fails over to a standby that is missing the last video. The next video
//! then reuses the lost video's sequence number (`Position`), which the search index has already
//! passed.

use testing::{Postgres, Program, eventually};

use crate::support::{User, get, start};
use crate::tools::tiny_clip;

async fn finds(node: &Program, title: &str) -> bool {
    let videos = get(node, &format!("/videos?q={title}")).await;
    videos.as_array().unwrap().iter().any(|video| video["title"] == title)
}

/// Starts a node, cuts off the PostgreSQL standby, and publishes a video that the standby therefore
/// never receives. Returns once the node's search finds that video.
async fn outrun_standby(server: &Postgres, file: &[u8]) -> Program {
    let node = start(&server.data(), &[]);
    server.cut_off_standby();

    User::new(&node, "ada").await.publish("walrus", file).await;
    eventually("the search finds the video", async || finds(&node, "walrus").await).await;
    node
}

/// Publishes a video, and returns whether the search index picks up its title.
async fn finds_next_video(node: &Program, file: &[u8]) -> bool {
    let ada = User::new(node, "ada").await;
    ada.publish("quokka", file).await;

    // Publish a second video as a marker. The search reads the videos in order, so once it finds
    // this one, it has gone past the first.
    ada.publish("zebra", file).await;
    eventually("the search finds a later video", async || finds(node, "zebra").await).await;

    finds(node, "quokka").await
}

#[tokio::test]
async fn search_finds_a_new_video_if_the_node_was_restarted_after_a_database_failover() {
    let Some(server) = Postgres::start() else { return };
    let Some(file) = tiny_clip() else { return };
    let mut node = outrun_standby(&server, &file).await;

    node.kill();
    server.fail_over();
    node.restart();

    assert!(finds_next_video(&node, &file).await);
}

#[tokio::test]
async fn search_misses_a_new_video_if_the_node_was_not_restarted_after_a_database_failover() {
    let Some(server) = Postgres::start() else { return };
    let Some(file) = tiny_clip() else { return };
    let node = outrun_standby(&server, &file).await;

    server.fail_over();
    server.until_node_reconnects().await;

    assert!(!finds_next_video(&node, &file).await);
}
