//! Tests of the segment cache, and of the limits for viewers.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use gateway::{Config, Gateway};
use testing::{Data, Program, eventually, status};
use tokio::io::AsyncReadExt;

use crate::support::{
    NO_WORKER, SAMPLE, User, download, http, new_data, object_reads, objects, send_raw, start,
    text, until_nothing_is_left_over,
};
use crate::tools::tiny_clip;

/// Adds the file `large.mp4` to the sample video, and returns the file's content.
async fn add_large_file(data: &Data, size: usize) -> Vec<u8> {
    let content: Vec<_> = (0..=250).collect::<Vec<u8>>().repeat(size / 251);
    let name = format!("{}/large.mp4", &SAMPLE[1..]);
    objects(data).put(&name, content.clone().into()).await.unwrap();
    content
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_requests_for_a_segment_cause_one_object_store_read() {
    let node = start(&new_data(), &["--workers", "0", "--trust", "127.0.0.1", "--bandwidth", "0"]);
    let client = http();
    let url = node.url(&format!("{SAMPLE}/1-3.m4s"));

    // Send the requests in two waves of 500, because a process often has only 1,024 file
    // descriptors.
    for wave in 0..2 {
        let readers = (0..500).map(async |reader| {
            let address = format!("10.{wave}.{}.{}", reader / 256, reader % 256);
            let response = client.get(&url).header("x-forwarded-for", address).send().await;
            assert!(
                response.unwrap().bytes().await.unwrap()
                    == include_bytes!("../../sample/clip/1-3.m4s")[..]
            );
        });
        join_all(readers).await;
    }

    assert_eq!(object_reads(&node).await, 1);
}

#[tokio::test]
async fn a_missing_segment_is_not_looked_up_in_the_object_store_for_each_request() {
    let node = start(&new_data(), &NO_WORKER);
    let start = Instant::now();
    for _ in 0..50 {
        assert_eq!(status(http().get(node.url(&format!("{SAMPLE}/0-99.m4s")))).await, 404);
    }
    assert!(object_reads(&node).await <= 1 + start.elapsed().as_secs() / 5);
}

#[tokio::test]
async fn segments_are_cacheable_but_error_responses_are_not() {
    let node = start(&new_data(), &NO_WORKER);
    for (name, value, expected, is_cacheable) in [
        ("range", "bytes=0-9", 206, true),
        ("if-none-match", "\"1\"", 304, true),
        ("if-match", "\"other\"", 412, false),
        ("range", "bytes=99999999-", 416, false),
    ] {
        let request = http().get(node.url(&format!("{SAMPLE}/0-1.m4s"))).header(name, value);
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), expected);
        assert_eq!(response.headers()["cache-control"] != "no-store", is_cacheable, "{expected}");
    }
}

/// Downloads the first files of a video, and returns how many reads from the object store that
/// causes.
async fn reads_for_start(node: &Program, files: &str) -> u64 {
    let before = object_reads(node).await;
    for file in ["master.m3u8", "media_0.m3u8", "0-0.m4s", "0-1.m4s"] {
        download(node, &format!("{files}{file}")).await;
    }
    object_reads(node).await - before
}

#[tokio::test]
async fn new_and_popular_videos_are_prefetched_and_others_load_on_demand() {
    let Some(file) = tiny_clip() else { return };
    let data = new_data();
    let worker = start(&data, &[]);
    let edge = start(&data, &NO_WORKER);
    let ada = User::new(&worker, "ada").await;
    let video = ada.publish("New", &file).await;
    until_nothing_is_left_over(&data, &video).await;
    assert_eq!(reads_for_start(&worker, text(&video["files"])).await, 0);
    assert_eq!(reads_for_start(&edge, text(&video["files"])).await, 4);

    assert_eq!(status(ada.request("PUT /videos/sample/like")).await, 204);
    // Prefetching adds 11 reads to the earlier 4: two manifests, and three files each for two
    // renditions and the audio.
    eventually("the edge has loaded the sample", async || object_reads(&edge).await == 4 + 11)
        .await;
    assert_eq!(reads_for_start(&edge, &format!("{SAMPLE}/")).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn behind_the_gateway_each_segment_is_cached_by_only_one_edge() {
    let data = new_data();
    let edges = [start(&data, &NO_WORKER), start(&data, &NO_WORKER)];

    let upstreams = edges.iter().enumerate();
    let upstreams = upstreams
        .map(|(id, edge)| format!("[[upstream]]\nid = \"e{id}\"\nurl = \"{}\"\n", edge.url("")));
    let config = "listen = \"127.0.0.1:0\"\nconsole.listen = \"127.0.0.1:0\"\n\
                  limit.rate = \"1000/s\"\nbalance.hash = \"path\"\n";
    let config =
        Config::parse("gateway.toml", &(config.to_owned() + &upstreams.collect::<String>()));
    let gateway = Gateway::start(config.unwrap()).await.unwrap();

    // Request each of 20 segments three times.
    for at in (0..20).flat_map(|at| [at; 3]) {
        let url = format!("http://{}{SAMPLE}/{}-{}.m4s", gateway.address(), at / 5, at % 5);
        assert_eq!(status(http().get(url)).await, 200);
    }

    let reads = [object_reads(&edges[0]).await, object_reads(&edges[1]).await];
    assert!(reads[0] + reads[1] == 20 && !reads.contains(&0), "{reads:?}");
}

#[tokio::test]
async fn range_requests_work_across_cache_block_boundaries() {
    let data = new_data();
    let node = start(&data, &["--workers", "0", "--bandwidth", "0"]);
    let content = add_large_file(&data, 5 << 20).await;
    let path = format!("{SAMPLE}/large.mp4");
    let end = content.len();

    for (range, bytes) in [
        ("0-0", 0..1),
        ("2097151-2097152", 2_097_151..2_097_153),
        ("2097152-", 2_097_152..end),
        ("-5", end - 5..end),
        ("0-99999999999", 0..end),
    ] {
        let request = http().get(node.url(&path)).header("range", format!("bytes={range}"));
        assert!(request.send().await.unwrap().bytes().await.unwrap() == content[bytes], "{range}");
    }

    let beyond = http().get(node.url(&path)).header("range", format!("bytes={}-", u64::MAX));
    assert_eq!(status(beyond).await, 416);
    assert_eq!(object_reads(&node).await, 3);
}

#[tokio::test]
async fn the_downloads_of_a_viewer_share_one_bandwidth_limit() {
    let data = new_data();
    let node = start(&data, &["--workers", "0", "--bandwidth", "1000"]);
    add_large_file(&data, 31_500).await;

    // Each round of downloads should take about a second or more at the bandwidth limit that
    // applies. Asking for 10,000 kbit/s in the URL must not raise the node's limit of 1,000 kbit/s.
    for (prefix, downloads) in [("", 4), ("/kbit/10000", 4), ("/kbit/300", 2)] {
        let path = format!("{prefix}{SAMPLE}/large.mp4");
        let start = Instant::now();
        join_all((0..downloads).map(|_| download(&node, &path))).await;
        assert!(start.elapsed() > Duration::from_millis(900), "{prefix}");
    }

    assert_eq!(status(http().get(node.url(&format!("/kbit/7{SAMPLE}/0-1.m4s")))).await, 422);
    assert_eq!(status(http().get(node.url(&format!("{SAMPLE}/0-1.m4s%2Fa.jpg")))).await, 404);
}

#[tokio::test]
async fn a_viewer_who_never_reads_blocks_no_other_and_takes_little_memory() {
    let data = new_data().with_client_limits();
    let node = start(&data, &["--workers", "0", "--trust", "127.0.0.1"]);
    add_large_file(&data, 20 << 20).await;
    let before = node.peak_memory();
    let mut stalled = Vec::new();
    let request = format!("GET {SAMPLE}/large.mp4 HTTP/1.1\r\nhost: localhost\r\n\r\n");
    for _ in 0..32 {
        stalled.push(send_raw(&node, &request).await);
        stalled.last_mut().unwrap().read_u8().await.unwrap();
    }

    let other = http().get(node.url(&format!("{SAMPLE}/0-1.m4s")));
    assert_eq!(status(other.header("x-forwarded-for", "10.0.0.1")).await, 200);
    assert!(node.peak_memory() - before < 100 << 20);
}

#[tokio::test]
async fn a_deleted_video_disappears_from_all_nodes_and_does_not_come_back() {
    let data = new_data();
    let mut first = start(&data, &NO_WORKER);
    let second = start(&data, &NO_WORKER);
    let segment = |node: &Program| status(http().get(node.url(&format!("{SAMPLE}/0-1.m4s"))));
    assert_eq!((segment(&first).await, segment(&second).await), (200, 200));

    let ada = User::new(&first, "ada").await;
    assert_eq!(status(ada.request("DELETE /videos/sample")).await, 204);
    assert_eq!(segment(&first).await, 404);
    eventually("the other node refuses", async || segment(&second).await == 404).await;
    until_nothing_is_left_over(&data, &serde_json::json!({ "id": "sample" })).await;

    first.kill();
    first.restart();
    assert_eq!(segment(&first).await, 404);
}
