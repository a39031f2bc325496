//! Disks that hang, fill up, fail, and lose data.

use testing::eventually;

use crate::lab::{Lab, disk, each_key, expect_keys, peer_address, try_each_key};

async fn until_unhealthy(lab: &Lab, node: u8, problem: &str) {
    let says_so = async || lab.health(node).await.is_err_and(|error| error.contains(problem));
    eventually(&format!("/healthz says `{problem}`"), says_so).await;
}

#[tokio::test]
async fn a_node_with_a_hung_disk_counts_as_down_and_does_not_block_a_peers_restart() {
    let Some(mut lab) = Lab::start(4, &[]).await else { return };
    each_key(1, "SET @ value").await;

    // Hang the disk while no client writes, so that the node has to notice the fault by itself.
    disk::hang(4);
    until_unhealthy(&lab, 4, "the disk hangs").await;
    assert_eq!(lab.metric(&[4], "kv_disk_hung").await, 1);
    lab.until_down(&[1, 2, 3], &[4]).await;
    each_key(4, "SET @ during").await;

    lab.kill(2);
    lab.join(2);
    lab.until_ready(&[1, 2, 3]).await;
    expect_keys(2, Some("during")).await;

    // Node 3, whose disk is wiped, must wait for node 4 before it recovers. Node 4's hung disk
    // could hold the only remaining copy of a write that node 3 has lost.
    lab.kill(3);
    disk::wipe(3);
    lab.join(3);
    lab.until_waiting_for(3, &[4]).await;
    until_unhealthy(&lab, 3, &format!("waiting for {}: the disk hangs", peer_address(4))).await;

    disk::repair(4);
    lab.until_ready(&[1, 2, 3, 4]).await;
    expect_keys(3, Some("during")).await;
}

#[tokio::test]
async fn full_disks_serve_reads_and_deletions_and_recover_without_a_restart() {
    let Some(mut lab) = Lab::start(3, &[]).await else { return };
    each_key(1, "CONSISTENCY ALL SET @ value").await;

    disk::fill(3, 256 << 10);
    until_unhealthy(&lab, 3, "the disk is full").await;
    each_key(3, "SET @ one-full").await;

    disk::repair(3);
    lab.until_ready(&[1, 2, 3]).await;

    // Node 3 must catch up although its disk is full.
    lab.kill(3);
    each_key(1, "SET @ missed").await;
    for node in 1..=3 {
        disk::fill(node, 12 << 20);
    }
    lab.join(3);
    eventually("it recovers", async || lab.status(3).await["recovering"] == false).await;
    lab.until_down(&[1, 2, 3], &[]).await;
    for node in 1..=3 {
        until_unhealthy(&lab, node, "the disk is full").await;
    }
    for reply in try_each_key(1, "SET @ all-full").await {
        let error = reply.unwrap_err();
        assert!(
            error.code() == Some("UNAVAILABLE") && error.to_string().contains("full"),
            "{error}"
        );
    }
    expect_keys(1, Some("missed")).await;
    each_key(1, "DEL @").await;

    (1..=3).for_each(disk::repair);
    lab.until_ready(&[1, 2, 3]).await;
    each_key(1, "CONSISTENCY ALL SET @ after").await;
}

#[tokio::test]
async fn a_failed_disk_and_a_truncated_write_ahead_log_are_detected() {
    let Some(mut lab) = Lab::start(3, &[]).await else { return };
    disk::fail(3);
    each_key(1, "SET @ value").await;
    until_unhealthy(&lab, 3, "the disk has failed").await;
    lab.until_down(&[1, 2], &[3]).await;
    expect_keys(3, Some("value")).await;

    // To the storage engine, a truncated log looks like a crash in the middle of a write, so the
    // node has to detect the damage itself.
    lab.kill(1);
    disk::truncate_log(&disk::data(1));
    let error = lab.refused_start(1, &format!("--node {}", peer_address(1))).await;
    assert!(error.contains("is damaged") && error.contains("empty directory"), "{error}");

    lab.kill(3);
    disk::repair(3);
    disk::wipe(1);
    lab.join(3);
    lab.join(1);
    lab.until_ready(&[1, 2, 3]).await;
    expect_keys(1, Some("value")).await;
}
