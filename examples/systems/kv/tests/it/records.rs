//! Records that a replica must refuse, sent as another node would send them.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use voussoir::quorum::{Actor, Clock, DvvSet, HlcTime, WriteContext};

use crate::cluster::{Cluster, run, text};

/// Sends a record as a node would whose clock is `ahead`, and returns the answer.
async fn send(node: &str, view: Option<u64>, key: &str, ahead: Duration) -> Vec<u8> {
    let time = HlcTime::from_wall(Clock::wall().now().saturating_add(ahead));
    let item = [[time.to_bits(), 7, 0].map(u64::to_be_bytes).as_flattened(), b"sent"].concat();
    let mut record = DvvSet::new();
    record.put(&WriteContext::new(), &Actor::random(), item).unwrap();
    // The number of the request, and the variants `Request::Replica` and `Task::Store`.
    let frame = postcard::to_allocvec(&(1_u64, 0_u8, view, 1_u8, key, record.to_bytes())).unwrap();
    let mut stream = TcpStream::connect(node).await.unwrap();
    stream.write_u32(frame.len() as u32).await.unwrap();
    stream.write_all(&frame).await.unwrap();
    let mut answer = vec![0; stream.read_u32().await.unwrap() as usize];
    stream.read_exact(&mut answer).await.unwrap();
    answer
}

async fn send_to_all(cluster: &Cluster, key: &str, ahead: Duration) {
    for node in cluster.nodes().await {
        send(node["node"].as_str().unwrap(), None, key, ahead).await;
    }
}

#[tokio::test]
async fn a_record_from_the_future_is_refused_and_blocks_no_write() {
    let cluster = Cluster::start().await;
    let mut client = cluster.connect(0).await.unwrap();
    send_to_all(&cluster, "present", Duration::ZERO).await;
    assert_eq!(text(&mut client, "GET present").await.as_deref(), Some("sent"));
    send_to_all(&cluster, "future", Duration::from_secs(3600)).await;
    assert_eq!(text(&mut client, "GET future").await, None);
    run(&mut client, "SET future now").await.unwrap();
}

#[tokio::test]
async fn a_replica_refuses_a_request_with_another_view_and_sends_its_own() {
    let cluster = Cluster::start_with(&["--nodes", "3"]).await;
    let node = cluster.nodes().await[0]["node"].as_str().unwrap().to_owned();
    let answer = send(&node, Some(7), "key", Duration::ZERO).await;
    assert!(String::from_utf8_lossy(&answer).contains(&node));
    assert_eq!(text(&mut cluster.connect(0).await.unwrap(), "CONSISTENCY ALL GET key").await, None);
}
