//! Tests of restores and forced removals. These can lose writes, so they are left out of the
//! linearizability tests.

use std::time::Duration;

use redis::Value;
use testing::eventually;
use tokio::time::sleep;

use crate::cluster::run;
use crate::lab::network::{cut, heal, shell};
use crate::lab::{
    KEYS, Lab, client, disk, each_key, expect_keys, kv, peer_address, peer_addresses, remove,
    try_each_key,
};

async fn back_up(node: u8, directory: &str) -> Result<String, String> {
    kv(&format!("--node {} --backup {directory}", peer_address(node))).await
}

async fn abandon(at: u8, nodes: &[u8]) -> Result<String, String> {
    kv(&format!("--node {} --remove {} --force", peer_address(at), peer_addresses(nodes))).await
}

#[tokio::test]
async fn a_forced_node_removal_waits_until_the_last_surviving_replica_is_copied() {
    let Some(mut lab) = Lab::start(3, &[]).await else { return };
    each_key(1, "CONSISTENCY ALL SET @ value").await;
    lab.kill(2);
    lab.kill(3);
    assert!(abandon(1, &[2]).await.unwrap_err().contains("first start more"));
    assert!(back_up(1, "/run/backup").await.unwrap_err().contains("no other node answers"));

    // Hang the only survivor's disk, so that the new nodes learn the membership but cannot copy any
    // keys.
    disk::hang(1);
    eventually("the disk hangs", async || lab.health(1).await.is_err()).await;
    for node in [4, 5, 6] {
        lab.join(node);
        lab.until_waiting_for(node, &[1, 2, 3]).await;
    }
    let removal = tokio::spawn(abandon(4, &[2, 3]));
    for node in [4, 5, 6] {
        lab.until_waiting_for(node, &[1]).await;
    }
    assert_eq!(lab.status(4).await["view"].to_string().matches("joining").count(), 3);

    disk::repair(1);
    let output = removal.await.unwrap().unwrap();
    assert!(output.contains(&format!("waiting for {}", peer_address(1))), "{output}");
    lab.until_ready(&[1, 4, 5, 6]).await;
    lab.kill(1);
    lab.until_down(&[4], &[1]).await;
    expect_keys(4, Some("value")).await;
}

#[tokio::test]
async fn a_forced_node_removal_reports_the_lost_keys_and_keeps_the_rest() {
    let Some(mut lab) = Lab::start(6, &[]).await else { return };
    let key_count = async |node| {
        each_key(node, "EXISTS @").await.iter().filter(|it| **it == Value::Int(1)).count()
    };
    each_key(1, "CONSISTENCY ALL SET @ value").await;

    let dead = [4, 5, 6];
    for node in dead {
        lab.kill(node);
    }
    lab.until_down(&[1], &dead).await;
    let readable = try_each_key(1, "CONSISTENCY ONE GET @").await.iter().flatten().count();

    let output = abandon(1, &dead).await.unwrap();
    assert!(output.contains("keep one replica") && output.contains("are lost"), "{output}");
    lab.until_ready(&[1, 2, 3]).await;
    assert!(readable < KEYS as usize, "no key had all its replicas on the dead nodes");
    assert_eq!(key_count(1).await, readable);

    // When a removed node comes back, it learns of its removal and exits. Its keys stay lost.
    lab.join(4);
    eventually("it ends", async || lab.log(4).contains("has left the cluster")).await;
    assert_eq!(key_count(1).await, readable);
}

#[tokio::test]
async fn a_restore_is_refused_if_it_could_lose_keys_or_bring_deleted_keys_back() {
    let Some(mut lab) = Lab::start(4, &[]).await else { return };
    // Store so much data that a restore has to read the records in several batches of `PAGE_BYTES`.
    // Write the keys one at a time, so that the client's timeout applies to each write separately.
    let value = "x".repeat(20_000);
    let mut writer = client(1).await;
    for index in 0..KEYS {
        run(&mut writer, &format!("CONSISTENCY ALL SET key:{index} {value}")).await.unwrap();
    }

    each_key(1, "CONSISTENCY ALL SET deleted-@ value").await;
    back_up(1, "/run/1").await.unwrap();
    each_key(1, "CONSISTENCY ALL DEL deleted-@").await;
    for node in 2..=4 {
        back_up(node, &format!("/run/{node}")).await.unwrap();
    }
    assert!(back_up(1, "/run/1").await.unwrap_err().contains("is not empty"));

    shell("cp -r /run/2 /run/damaged");
    disk::truncate_log("/run/damaged");

    let restore =
        async |at, options| kv(&format!("--node {} --restore {options}", peer_address(at))).await;
    assert!(restore(1, "/run/1 --force").await.unwrap_err().contains("is from this cluster"));
    (5..=7).for_each(|node| lab.spawn(node, "--members", &[5, 6, 7]));
    lab.until_ready(&[5, 6, 7]).await;

    for (options, expected) in [
        ("/run/1", "in none of the backups"),
        ("/run/1,/run/nothing", "is not a backup"),
        ("/run/1,/run/3,/run/damaged", "damaged"),
    ] {
        let error = restore(5, options).await.unwrap_err();
        assert!(error.contains(expected), "{options}: {error}");
    }
    assert_eq!(lab.metric(&[5, 6, 7], "kv_copies").await, 0);

    // The oldest backup, `/run/1`, still has the deleted keys. The newer backups have their
    // tombstones, so the keys stay deleted.
    let output = restore(5, "/run/2,/run/3,/run/4,/run/1").await.unwrap();
    assert!(output.contains("Later writes can be lost"), "{output}");
    assert_eq!(lab.metric(&[5, 6, 7], "kv_copies").await, 3 * KEYS);
    expect_keys(6, Some(&value)).await;

    assert!(restore(5, "/run/1,/run/2").await.unwrap_err().contains("is not empty"));
    let output = restore(5, "/run/1 --force").await.unwrap();
    assert!(output.contains("are lost") && output.contains("restored"), "{output}");
}

#[tokio::test]
async fn the_backup_of_a_node_that_missed_a_join_brings_no_deleted_key_back() {
    const GRACE: Duration = Duration::from_secs(8);

    let Some(mut lab) = Lab::start(3, &["--grace", "8s"]).await else { return };
    each_key(1, "CONSISTENCY ALL SET @ value").await;
    back_up(3, "/run/old").await.unwrap();

    cut(&[3], &[1, 2, 4]);
    lab.spawn(4, "--join", &[1]);
    lab.until_ready(&[1, 2, 4]).await;
    lab.until_down(&[1, 2, 4], &[3]).await;
    each_key(1, "DEL @").await;
    sleep(GRACE).await;

    // This backup is recent, but node 3 is partitioned, so it has missed the deletions and still
    // holds the values. It will hand them over once the partition heals. The other nodes still have
    // the tombstones only because their garbage collection (`sweep`) needs a reply from node 3.
    assert!(back_up(3, "/run/new").await.unwrap_err().contains("has missed a membership change"));
    back_up(3, "/run/new --force").await.unwrap();
    heal();
    eventually("it has no values", async || lab.metric(&[3], "kv_copies").await == 0).await;
    sleep(Duration::from_millis(2_500)).await;

    lab.kill(3);
    disk::replace(3, "/run/old");
    let error = lab.refused_start(3, &format!("--node {} --grace 1h", peer_address(3))).await;
    assert!(error.contains("deleted keys could come back"), "{error}");

    disk::replace(3, "/run/new");
    lab.join(3);
    // Node 3 may either start or refuse to start. Accept both, because on a slow machine,
    // `/run/new` is by now also older than the grace period.
    eventually("it runs or is refused", async || {
        lab.log(3).matches("could come back").count() == 2
            || (lab.health(3).await.is_ok() && lab.metric(&lab.running(), "kv_copies").await == 0)
    })
    .await;
    lab.until_ready(&[1, 2, 4]).await;
    assert_eq!(lab.metric(&[1, 2, 4], "kv_copies").await, 0);
}

#[tokio::test]
async fn a_backup_from_before_a_node_left_and_joined_again_is_refused() {
    let Some(mut lab) = Lab::start(4, &[]).await else { return };
    back_up(4, "/run/backup").await.unwrap();
    remove(1, 4).await.unwrap();
    lab.until_ready(&[1, 2, 3]).await;

    lab.kill(4);
    disk::wipe(4);
    lab.join(4);
    lab.until_ready(&[1, 2, 3, 4]).await;

    lab.kill(4);
    disk::replace(4, "/run/backup");
    let error = lab.refused_start(4, &format!("--node {}", peer_address(4))).await;
    assert!(error.contains("has left and joined again"), "{error}");
}
