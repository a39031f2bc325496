//! Attachments that earlier programs have stored with their metadata.

use std::fs;
use std::path::PathBuf;

use testing::Program;
use testing::frozen::Sample;
use testing::media::{LOCATION, video, video_with_location};

use crate::push::{TOKEN, notify};
use crate::support::{CHAT, User};

/// The token of Bob, to whom Ada has sent the sample's attachment.
const BOB: &str = "41e71a27bb1beaaeaaed1830c2645514";

/// Starts a node on a store of an earlier program, after replacing the content of its attachment.
async fn start_with(file: &[u8]) -> (Program, Sample, PathBuf) {
    let sample = Sample::unpack("chat/sqlite-1").await.unwrap();
    let objects = sample.data().directory().join("chat-objects/attachments");
    let path = objects.join(sample.client("attachment"));
    fs::write(&path, file).unwrap();

    // The sample's pending jobs send push messages.
    let (url, _) = notify(async |_| ()).await;
    let node = sample.resume(CHAT, &["--notify", &url, "--notify-token", TOKEN]).await;
    (node, sample, path)
}

async fn download(node: &Program, sample: &Sample, token: &str) -> (u16, Vec<u8>) {
    let user = User { name: String::new(), token: token.to_owned() };
    let line = format!("GET /conversations/ada.bob/attachments/{}", sample.client("attachment"));
    let response = user.request(node, &line).send().await.unwrap();
    (response.status().as_u16(), response.bytes().await.unwrap().into())
}

#[tokio::test]
async fn a_member_gets_a_stored_video_without_its_location() {
    let (node, sample, path) = start_with(&video_with_location(b"pixels")).await;

    let (_, served) = download(&node, &sample, BOB).await;
    assert!(served.starts_with(&video(b"pixels")), "the frame is lost");
    assert!(!String::from_utf8_lossy(&served).contains(LOCATION), "the location is served");
    assert_eq!(fs::read(path).unwrap(), served);
}

#[tokio::test]
async fn only_its_owner_gets_a_stored_file_that_cannot_be_cleaned() {
    let original = [b"RIFF\0\0\0\0AVI LIST", LOCATION.as_bytes()].concat();
    let (node, sample, _) = start_with(&original).await;

    assert_eq!(download(&node, &sample, BOB).await.0, 403);
    assert_eq!(download(&node, &sample, sample.client("token")).await, (200, original));
    assert_eq!(download(&node, &sample, BOB).await.0, 403);
}
