//! Tests that nodes rely on the cluster id rather than on addresses, which can be reused.

use redis::Value;
use testing::eventually;

use crate::cluster::{run, text};
use crate::lab::network::{cut, heal, ip, shell};
use crate::lab::stranger::Stranger;
use crate::lab::{KEYS, Lab, disk, each_key, expect_keys, kv, peer_address, try_each_key};

#[tokio::test]
async fn another_cluster_at_a_dead_nodes_address_is_not_treated_as_a_member() {
    let Some(mut lab) = Lab::start(4, &[]).await else { return };
    each_key(1, "SET @ ours").await;
    lab.kill(4);
    let stranger = Stranger::start(&mut lab, 4).await;

    for node in 1..=3 {
        let knows = async || lab.metric(&[node], "kv_peers_foreign").await == 1;
        eventually("it has met the stranger", knows).await;
    }
    lab.until_down(&[1, 2, 3], &[4]).await;
    let is_error = |line: &str| line.contains("ERROR") && line.contains("another cluster");
    eventually("it logs an error", async || lab.log(1).lines().any(is_error)).await;

    let mut theirs = stranger.client().await;
    for index in 0..KEYS {
        assert_eq!(text(&mut theirs, &format!("GET key:{index}")).await, None);
        run(&mut theirs, &format!("DEL key:{index}")).await.unwrap();
    }
    expect_keys(1, Some("ours")).await;

    // Pass addresses that belong to two different clusters. A joining node must not guess which one
    // is meant, and an admin command must reject a node that is not in the cluster that `--cluster`
    // names.
    let id = lab.status(1).await["cluster"].as_str().unwrap().to_owned();
    let join = format!(
        "--node {} --resp 0.0.0.0:7600 --join {},{}",
        peer_address(5),
        peer_address(4),
        peer_address(1)
    );
    let error = lab.refused_start(5, &join).await;
    assert!(error.contains("several clusters"), "{error}");
    let error =
        kv(&format!("--node {} --cluster {id} --backup /run/backup", peer_address(4))).await;
    assert!(error.unwrap_err().contains("belongs to another cluster"));

    lab.spawn_with(5, &format!("{join} --listen 0.0.0.0:7650 --cluster {id}"));
    lab.until_ready(&[1, 2, 3, 5]).await;
}

#[tokio::test]
async fn a_new_cluster_is_founded_only_if_all_members_have_empty_disks() {
    let Some(mut lab) = Lab::start(3, &[]).await else { return };
    each_key(1, "CONSISTENCY ALL SET @ first").await;
    let first = lab.status(3).await["cluster"].clone();

    for node in 1..=3 {
        lab.kill(node);
    }
    for node in [1, 2] {
        disk::wipe(node);
        lab.spawn(node, "--members", &[1, 2, 3]);
    }

    lab.until_waiting_for(1, &[3]).await;
    assert!(lab.status(1).await["cluster"].is_null());
    assert!(lab.health(1).await.unwrap_err().contains(&peer_address(3)));
    assert!(try_each_key(1, "CONSISTENCY ONE SET @ lost").await.iter().all(Result::is_err));

    // Node 4 must not enter the cluster, because its `--members` (2, 3, 4) differ from the nodes
    // that founded it (1, 2, 3).
    lab.join(3);
    lab.spawn(4, "--members", &[2, 3, 4]);
    lab.until_ready(&[1, 2, 3]).await;
    expect_keys(1, Some("first")).await;
    eventually("it says why", async || lab.log(4).contains("it belongs to the cluster")).await;
    assert!(lab.status(4).await["cluster"].is_null());

    // After all disks are wiped, nodes at the same addresses create a new cluster with a different
    // id.
    for node in 1..=3 {
        lab.kill(node);
        disk::wipe(node);
    }
    (1..=3).for_each(|node| lab.spawn(node, "--members", &[1, 2, 3]));
    lab.until_ready(&[1, 2, 3]).await;
    assert_ne!(lab.status(3).await["cluster"], first);
    assert!(each_key(1, "GET @").await.iter().all(|reply| *reply == Value::Nil));
}

#[tokio::test]
async fn a_member_that_lost_its_disk_is_not_mistaken_for_a_new_node() {
    let Some(mut lab) = Lab::start(3, &[]).await else { return };
    cut(&[3], &[1, 2, 4]);
    lab.spawn(4, "--join", &[1]);
    lab.until_ready(&[1, 2, 4]).await;
    lab.kill(4);
    disk::wipe(4);

    // Keep node 3 cut off from nodes 1 and 2, so that node 3 still knows nothing about node 4 when
    // node 4 asks to join.
    let rule = format!("ip rule add priority 8 from {} to", ip(3));
    shell(&format!("{rule} {} blackhole; {rule} {} blackhole", ip(1), ip(2)));
    heal();
    let error = lab
        .refused_start(4, &format!("--node {} --join {}", peer_address(4), peer_address(3)))
        .await;
    assert!(error.contains("was a full member"), "{error}");
}
