//! What happens when processes die and networks break.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use serde_json::json;
use testing::{eventually, until};
use tokio::task::JoinHandle;
use voussoir::quorum::VectorClock;

use crate::cluster::{Cluster, connect, run, siblings, text};

/// The result of one writer. For each key, it has the last number that was acknowledged and the
/// last number that was sent. The second field is the number of errors.
type Written = (HashMap<String, (u64, u64)>, u64);

/// 16 clients that write to all nodes.
struct Load {
    addresses: Vec<String>,
    stop: Arc<AtomicBool>,
    writers: Vec<JoinHandle<Written>>,
}

impl Load {
    async fn start(cluster: &Cluster) -> Self {
        let mut addresses = Vec::new();
        let stop = Arc::new(AtomicBool::new(false));
        for node in 0..5 {
            addresses.push(cluster.address(node).await);
        }
        let write = |writer| tokio::spawn(write(addresses.clone(), writer, Arc::clone(&stop)));
        Self { writers: (0..16).map(write).collect(), addresses, stop }
    }

    fn stop(&self) {
        self.stop.store(true, Ordering::Relaxed);
    }

    /// Checks that no acknowledged write is lost. Returns the approximate number of acknowledged
    /// writes, and the number of errors.
    async fn check(self, cluster: &Cluster) -> (u64, u64) {
        let mut client = cluster.connect(0).await.unwrap();
        let mut acknowledged = 0;
        let mut failed = 0;

        for writer in self.writers {
            let (keys, errors) = writer.await.unwrap();
            failed += errors;
            for (key, (last, sent)) in keys {
                let found = text(&mut client, &format!("GET {key}")).await;
                let found: u64 = found.map_or(0, |found| found.parse().unwrap());
                // Accept any number from the last acknowledged to the last sent, because a write
                // without a response may or may not have taken effect.
                let is_kept = (last..=sent).contains(&found);
                assert!(is_kept, "{key}: {last} was acknowledged, found {found}");
                acknowledged += last / 20;
            }
        }
        (acknowledged, failed)
    }
}

/// Writes increasing numbers to 20 keys that no other writer uses, until `stop` is set.
async fn write(addresses: Vec<String>, writer: usize, stop: Arc<AtomicBool>) -> Written {
    let mut keys = HashMap::new();
    let mut errors = 0;
    let mut connection = None;
    for number in 1.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }

        if connection.is_none() {
            connection =
                connect(&addresses[(writer + number as usize) % addresses.len()]).await.ok();
        }

        let key = format!("{writer}:{}", number % 20);
        let (acknowledged, sent) = keys.entry(key.clone()).or_insert((0, 0));
        *sent = number;
        let Some(client) = &mut connection else { continue };
        if run(client, &format!("SET {key} {number}")).await.is_ok() {
            *acknowledged = number;
            continue;
        }

        errors += 1;
        connection = None;
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    (keys, errors)
}

#[tokio::test(flavor = "multi_thread")]
async fn no_acknowledged_write_is_lost_when_a_node_is_killed_every_two_seconds() {
    let cluster = Cluster::start().await;
    let load = Load::start(&cluster).await;

    for round in 0..8 {
        let start = Instant::now();
        cluster.kill(round % 5).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        cluster.restart(round % 5).await;
        cluster.until_recovered().await;
        tokio::time::sleep(Duration::from_secs(2).saturating_sub(start.elapsed())).await;
    }

    load.stop();
    let (acknowledged, failed) = load.check(&cluster).await;
    eprintln!("about {acknowledged} writes acknowledged, {failed} without an answer, none lost");
    assert!(acknowledged > 1_000);
}

/// At these levels, the coordinator of a `DEL` only reads its own record. The other nodes may not
/// have noticed the restart, and so cannot tell that the node lacks the keys.
#[tokio::test]
async fn del_finds_the_keys_that_a_recovering_node_has_missed() {
    let cluster = Cluster::start_with(&["--nodes", "3"]).await;
    let mut client = cluster.connect(0).await.unwrap();
    let keys: Vec<_> = (0..2_000).map(|index| format!("key:{index}")).collect();

    cluster.kill(2).await;
    run(&mut client, &format!("MSET {} value", keys.join(" value "))).await.unwrap();

    cluster.restart(2).await;
    for (keys, levels) in keys.chunks(10).zip(["ONE QUORUM", "ONE"].iter().cycle()) {
        run(&mut client, &format!("CONSISTENCY {levels}")).await.unwrap();
        let reply = run(&mut client, &format!("DEL {}", keys.join(" "))).await;
        assert_eq!(reply, Ok(redis::Value::Int(10)), "{levels} {keys:?}");
    }
}

#[tokio::test]
async fn a_node_that_was_down_gets_the_writes_that_it_missed() {
    let cluster = Cluster::start().await;
    let mut client = cluster.connect(0).await.unwrap();

    cluster.kill(4).await;
    for index in 0..200 {
        run(&mut client, &format!("SET key:{index} {index}")).await.unwrap();
    }

    let hints = async || {
        let nodes = cluster.nodes().await;
        let hints = nodes.iter().filter_map(|node| node["status"]["hints"].as_array());
        hints.flatten().filter_map(|hint| hint[1].as_u64()).sum::<u64>()
    };
    assert!(hints().await > 50, "about 120 of the 200 keys have a replica on each node");

    cluster.restart(4).await;
    until("the hints are handed over", async || hints().await == 0).await;
    cluster.until_recovered().await;

    for index in 0..200 {
        for replica in cluster.replicas(&format!("key:{index}")).await {
            assert_eq!(replica["values"][0]["value"], index.to_string(), "{replica}");
        }
    }
}

#[tokio::test]
async fn tombstones_are_removed_after_the_grace_period_and_keys_stay_deleted() {
    let cluster = Cluster::start_with(&["--grace", "4s"]).await;
    let mut client = cluster.connect(0).await.unwrap();
    run(&mut client, "SET key value").await.unwrap();
    run(&mut client, "DEL key").await.unwrap();

    let (never_written, _) = siblings(&mut client, "other").await;
    assert_ne!(siblings(&mut client, "key").await.0, never_written, "deleted just now");
    // Poll with reads, to check that read repair does not keep the tombstone alive forever. This
    // can take a while, because a read during the removal copies the tombstone back and restarts
    // the grace period.
    eventually("no replica knows the key", async || {
        siblings(&mut client.clone(), "key").await.0 == never_written
    })
    .await;

    run(&mut client, "SET key again").await.unwrap();
    assert_eq!(text(&mut client, "GET key").await.as_deref(), Some("again"));

    // A node that was down for longer than the grace period must refuse to start, because it may
    // have keys whose tombstones the others have removed.
    cluster.kill(4).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    let error = cluster.try_to(&json!({ "start": 4 })).await;
    assert!(error.contains("has ended"), "{error}");
}

#[tokio::test]
async fn nodes_exit_when_the_launcher_is_killed() {
    let mut cluster = Cluster::start().await;
    let address = cluster.address(0).await;
    cluster.program.kill();
    until("the node has stopped", async || connect(&address).await.is_err()).await;
}

#[tokio::test]
async fn a_partition_also_holds_for_nodes_that_start_during_it() {
    let cluster = Cluster::start_with(&["--nodes", "3"]).await;
    cluster.kill(0).await;
    cluster.act(json!({ "partition": [0] })).await;
    cluster.restart(0).await;
    cluster.act(json!("join")).await;

    until("the first node and the new one miss the other side", async || {
        let nodes = cluster.nodes().await;
        let misses = |from: usize, to: usize| {
            let down = nodes.get(from).and_then(|node| node["status"]["down"].as_array());
            down.is_some_and(|down| down.contains(&nodes[to]["node"]))
        };
        misses(0, 1) && misses(3, 0) && !misses(3, 1)
    })
    .await;

    cluster.act(json!({ "partition": [] })).await;
    cluster.until_all_up(4).await;
}

#[tokio::test]
async fn both_sides_of_a_partition_accept_writes_and_merge_them_without_loss() {
    let cluster = Cluster::start().await;
    let (key, left, right) = cluster.key_on_both_sides().await;
    let mut left = cluster.connect(left).await.unwrap();
    let mut right = cluster.connect(right).await.unwrap();
    let (token, _) = siblings(&mut left, &key).await;

    cluster.cut().await;
    run(&mut left, &format!("CONSISTENCY ONE VSET {key} milk {token}")).await.unwrap();
    run(&mut right, &format!("CONSISTENCY ONE VSET {key} eggs {token}")).await.unwrap();

    cluster.act(json!({ "partition": [] })).await;
    until("both values are on all replicas", async || {
        let replicas = cluster.replicas(&key).await;
        replicas.iter().all(|replica| replica["values"].as_array().unwrap().len() == 2)
    })
    .await;

    let (token, both) = siblings(&mut left, &key).await;
    assert_eq!(both, ["eggs", "milk"]);
    run(&mut left, &format!("VSET {key} eggs+milk {token}")).await.unwrap();
    assert_eq!(siblings(&mut right, &key).await.1, ["eggs+milk"]);
}

#[tokio::test]
async fn a_cluster_under_load_stops_on_sigterm_and_keeps_its_data() {
    let mut cluster = Cluster::start().await;
    let load = Load::start(&cluster).await;
    tokio::time::sleep(Duration::from_secs(1)).await;

    cluster.program.signal("-TERM");
    // The nodes must stop by themselves. The launcher would kill them only after 20 seconds, which
    // is also when this wait times out.
    until("all nodes have stopped", async || {
        join_all(load.addresses.iter().map(|address| connect(address)))
            .await
            .iter()
            .all(Result::is_err)
    })
    .await;
    load.stop();

    cluster.program.restart();
    cluster.until_all_up(5).await;
    load.check(&cluster).await;
}

/// At startup, a node cannot tell whether its directory is from a graceful shutdown or is an older
/// copy that was restored. It must therefore never reuse its old actor id.
#[tokio::test]
async fn a_node_uses_a_new_actor_id_even_after_a_graceful_shutdown() {
    let mut cluster = Cluster::start().await;
    run(&mut cluster.connect(0).await.unwrap(), "SET key before").await.unwrap();
    let nodes = join_all((0..5).map(|node| cluster.address(node))).await;

    cluster.program.signal("-TERM");
    until("all nodes have stopped", async || {
        join_all(nodes.iter().map(|node| connect(node))).await.iter().all(Result::is_err)
    })
    .await;

    cluster.program.restart();
    cluster.until_all_up(5).await;

    let mut client = cluster.connect(0).await.unwrap();
    run(&mut client, "SET key after").await.unwrap();
    let (token, values) = siblings(&mut client, "key").await;
    assert_eq!((token.parse::<VectorClock>().unwrap().len(), values), (2, vec!["after".into()]));
}
