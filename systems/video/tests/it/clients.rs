//! Tests with third-party clients and with the service's web page. The tests with video players are
//! in the `files` module.

use std::fs;

use testing::{Data, client, eventually, ok};

use crate::support::{NO_WORKER, User, new_data, start, start_nodes};
use crate::tools::{Tools, padded_clip, tiny_clip};
use crate::uploads::original;

#[tokio::test]
async fn tus_js_client_continues_after_its_connection_breaks() {
    let Some(file) = padded_clip(10 << 20) else { return };
    let data = new_data();
    let node = start(&data, &NO_WORKER);
    let path = data.directory().join("clip.mp4");
    fs::write(&path, &file).unwrap();
    let ada = User::new(&node, "ada").await;

    client("video-tus.mjs", &[&node.url(""), &ada.token, path.to_str().unwrap()]);
    let videos = ok(ada.request("GET /unfinished")).await;

    // If `tus-js-client` is not installed, nothing was uploaded, and the list is empty.
    if let Some(id) = videos[0]["id"].as_str() {
        eventually("only the file is stored", async || original(&data, id).await == file).await;
        let _worker = start(&data, &[]);
        assert_eq!(ada.until(id, "ready").await["title"], "Grüße.mp4");
    }
}

#[tokio::test]
async fn the_sample_video_plays_without_ffmpeg_and_the_bandwidth_slider_lowers_the_quality() {
    let tools = Tools::without_ffmpeg();
    let node = tools.start(&new_data(), &[]);
    client("video-sample.mjs", &[&node.url("")]);
}

#[tokio::test]
async fn uploads_error_messages_and_reactions_work_on_the_web_page() {
    let Some(file) = tiny_clip() else { return };
    let directory = Data::local();
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let path = directory.directory().join("My cat.mp4");
    fs::write(&path, file).unwrap();
    client("video-page.mjs", &[&node.url(""), path.to_str().unwrap()]);
}
