//! Clients that others wrote, and the page. The other modules use ffprobe.

use std::fs;

use testing::{Data, client, eventually, installed, ok, program};

use crate::support::{NO_WORKER, Person, get, new_data, start, start_nodes, text};
use crate::tools::{Tools, padded_clip, tiny_clip};
use crate::uploads::original;

#[tokio::test]
async fn tus_js_client_continues_after_its_connection_breaks() {
    let (Some(file), data) = (padded_clip(10 << 20), new_data()) else { return };
    let (node, path) = (start(&data, &NO_WORKER), data.folder().join("clip.mp4"));
    fs::write(&path, &file).unwrap();
    let ada = Person::new(&node, "ada").await;
    client("video-tus.mjs", &[&node.url(""), &ada.token, path.to_str().unwrap()]);
    let videos = ok(ada.request("GET /unfinished")).await;
    // The list is empty if the client is not installed.
    if let Some(id) = videos[0]["id"].as_str() {
        eventually("only the file is stored", async || original(&data, id).await == file).await;
        let _worker = start(&data, &[]);
        assert_eq!(ada.until(id, "ready").await["title"], "Grüße.mp4");
    }
}

#[tokio::test]
async fn hls_js_and_dash_js_play_with_sound_and_subtitles_on_another_site() {
    let Some(file) = tiny_clip() else { return };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let silent = Person::new(&node, "ada").await.publish("Silent", &file).await;
    client("video-players.mjs", &[&node.url(""), text(&silent["id"])]);
}

#[tokio::test]
async fn the_sample_plays_without_ffmpeg_and_the_slider_makes_it_coarser() {
    let tools = Tools::without_ffmpeg();
    let node = tools.start(&new_data(), &[]);
    client("video-sample.mjs", &[&node.url("")]);
}

#[tokio::test]
async fn the_page_uploads_explains_and_reacts() {
    let (Some(file), folder) = (tiny_clip(), Data::local()) else { return };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    let path = folder.folder().join("My cat.mp4");
    fs::write(&path, file).unwrap();
    client("video-page.mjs", &[&node.url(""), path.to_str().unwrap()]);
}

#[tokio::test]
async fn the_commands_of_the_readme_work() {
    let (Some(file), folder) = (tiny_clip().filter(|_| installed("curl")), Data::local()) else {
        return;
    };
    let (node, _worker) = start_nodes(&new_data(), &[]);
    fs::write(folder.folder().join("cat.mp4"), file).unwrap();
    let blocks = include_str!("../../README.md").split("```");
    let script =
        blocks.filter_map(|block| block.strip_prefix("sh\n")).find(|it| it.contains("curl"));
    let script = script
        .unwrap()
        .replace("http://localhost:8000", &node.url(""))
        .replace("PASSWORD", "secret");
    program("sh", &["-ec", &format!("cd {}\n{script}", folder.folder().display())]);
    eventually("the video is published", async || {
        get(&node, "/videos").await[0]["title"] == "My cat"
    })
    .await;
}
