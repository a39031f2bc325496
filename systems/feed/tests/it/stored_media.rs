//! Files that earlier programs have stored with their metadata.

use std::fs;
use std::path::PathBuf;

use futures_util::future::join_all;
use testing::frozen::Sample;
use testing::media::{LOCATION, video, video_with_location};
use testing::{Program, status};

use crate::support::{FEED, HTTP};

/// A file that a post in the sample uses.
const NAME: &str = "057696f2754dd490fa450ab363e2af46";

/// Unpacks a store of an earlier program, and replaces the content of its file.
async fn store_with(file: &[u8]) -> (Sample, PathBuf) {
    let sample = Sample::unpack("feed/sqlite-1").await.unwrap();
    let path = sample.data().directory().join("feed-objects").join(NAME);
    fs::write(&path, file).unwrap();
    (sample, path)
}

async fn download(node: &Program, range: &str) -> Vec<u8> {
    let request = HTTP.get(node.url(&format!("/media/{NAME}"))).header("range", range);
    let response = request.send().await.unwrap().error_for_status().unwrap();
    response.bytes().await.unwrap().into()
}

fn assert_is_clean(served: &[u8]) {
    assert!(served.starts_with(&video(b"pixels")), "the frame is lost");
    assert!(!String::from_utf8_lossy(served).contains(LOCATION), "the location is served");
}

#[tokio::test]
async fn the_first_readers_get_a_stored_video_without_its_location() {
    let (sample, path) = store_with(&video_with_location(b"pixels")).await;
    let node = sample.start(FEED, &[]);

    let (end, all) = tokio::join!(
        download(&node, "bytes=-9"),
        join_all((0..4).map(|_| download(&node, "bytes=0-"))),
    );
    assert_eq!(end, [0; 9]);
    for served in all {
        assert_is_clean(&served);
        assert_eq!(served, fs::read(&path).unwrap());
    }

    // Later downloads do not look at the content again.
    fs::write(&path, "as it is").unwrap();
    assert_eq!(download(&node, "bytes=0-").await, b"as it is");
}

#[tokio::test]
async fn a_full_disk_neither_leaks_nor_hides_a_stored_video() {
    let original = video_with_location(b"pixels");
    let (sample, path) = store_with(&original).await;
    let node = sample.start(FEED, &["--keep-free", "1000000GB"]);

    assert_is_clean(&download(&node, "bytes=0-").await);
    assert_eq!(download(&node, "bytes=-9").await, [0; 9]);
    assert_eq!(fs::read(&path).unwrap(), original);
}

#[tokio::test]
async fn a_stored_file_that_cannot_be_cleaned_is_withheld_and_kept() {
    let original = [b"\0\0\0\x18ftypisom", LOCATION.as_bytes()].concat();
    let (sample, path) = store_with(&original).await;
    let node = sample.start(FEED, &[]);

    for _ in 0..2 {
        assert_eq!(status(HTTP.get(node.url(&format!("/media/{NAME}")))).await, 403);
    }
    assert_eq!(fs::read(&path).unwrap(), original);
}
