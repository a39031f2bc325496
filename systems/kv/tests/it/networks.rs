//! Broken and slow links between nodes.

use std::time::{Duration, Instant};

use redis::Value;
use testing::{eventually, is_long, until};
use tokio::time::sleep;

use crate::cluster::{run, siblings};
use crate::lab::network::{cut, heal, ip, received, shell, slow_down};
use crate::lab::{Lab, client, each_key, expect_keys, peer_address, try_each_key};

/// TCP retransmits at growing intervals, so a connection that stayed open through a partition would
/// remain silent long after the network has healed.
#[tokio::test]
async fn a_partition_closes_peer_connections_and_writes_succeed_after_it_heals() {
    let Some(lab) = Lab::start(5, &[]).await else { return };
    let list =
        format!("nsenter --net=/run/netns/1 ss -Htn state connected dst {}", peer_address(3));
    let is_connected = || shell(&list).lines().any(|line| !line.starts_with("SYN-SENT"));
    assert!(is_connected());

    cut(&[1, 2], &[3, 4, 5]);
    let errors = try_each_key(1, "SET @ during").await.into_iter().filter_map(Result::err);
    let errors: Vec<_> = errors.map(|error| error.to_string()).collect();
    assert!(errors.iter().any(|error| error.contains(&ip(3))), "{errors:?}");
    assert_eq!(lab.metric(&[1], "kv_failures_total").await, errors.len() as u64);

    until("the connections are closed", async || !is_connected()).await;
    if is_long() {
        sleep(Duration::from_secs(65)).await;
    }

    heal();
    sleep(Duration::from_secs(5)).await;
    for node in 1..=5 {
        each_key(node, "SET @ after").await;
    }
}

#[tokio::test]
async fn commands_succeed_while_one_link_is_broken() {
    let Some(lab) = Lab::start(5, &[]).await else { return };
    cut(&[1], &[2]);
    let failures = format!("kv_peer_failures_total{{peer=\"{}\"}}", peer_address(2));
    lab.until_down(&[1], &[2]).await;
    lab.until_down(&[2], &[1]).await;

    let start = Instant::now();
    let before = lab.metric(&[1], &failures).await;
    for round in 0..4 {
        each_key(1, &format!("SET {round}:@ value")).await;
    }
    let failed = lab.metric(&[1], &failures).await - before;
    assert!(failed <= 2 + start.elapsed().as_secs() / 2, "not only heartbeats tried: {failed}");

    for node in 1..=3 {
        each_key(node, "SET @ value").await;
        expect_keys(node, Some("value")).await;
    }
}

#[tokio::test]
async fn hinted_handoff_over_a_slow_link_finishes_with_bounded_traffic() {
    const BYTES: u64 = 12 << 20;

    let Some(lab) = Lab::start(3, &[]).await else { return };
    cut(&[3], &[1, 2]);
    lab.until_down(&[1], &[3]).await;

    let mut client = client(1).await;
    let value = "x".repeat(BYTES as usize / 48);
    for index in 0..96 {
        run(&mut client, &format!("SET large:{} {value}", index % 48)).await.unwrap();
    }
    until("all hints wait", async || lab.metric(&[1], "kv_hints").await == 96).await;

    // At this rate, sending the values takes 4 s, which is twice the timeout of a command.
    slow_down(3, "25mbit");
    heal();
    eventually("the hints are handed over", async || {
        run(&mut client.clone(), "GET other").await.unwrap();
        // Allow for a second copy of the values, because anti-entropy may send them concurrently.
        assert!(received(3) < BYTES * 5 / 2, "{} bytes", received(3));
        lab.metric(&[1], "kv_hints").await == 0
    })
    .await;

    assert_eq!(lab.metric(&[3], "kv_copies").await, 48);
    eprintln!("{} bytes crossed the link for {BYTES} bytes of values", received(3));
}

#[tokio::test]
async fn after_a_partition_heals_a_node_uses_the_replicas_that_joined_while_it_was_cut_off() {
    let Some(mut lab) = Lab::start(4, &[]).await else { return };
    each_key(2, "SET @ old").await;

    let others = [2, 3, 4, 5, 6, 7, 8];
    cut(&[1], &others);
    (5..=8).for_each(|node| lab.spawn(node, "--join", &[2]));
    lab.until_ready(&others).await;
    lab.until_down(&others, &[1]).await;
    each_key(2, "SET @ new").await;

    // Block incoming connections to node 1, so that it can only learn of the membership change
    // through its own requests.
    let rule = format!("priority 8 to {} ipproto tcp dport 7700 blackhole", ip(1));
    shell(&format!("ip rule add {rule}"));
    heal();
    eventually("all reads succeed", async || {
        let replies = try_each_key(1, "GET @").await;
        assert!(
            replies.iter().flatten().all(|it| *it == Value::BulkString("new".into())),
            "{replies:?}"
        );
        replies.iter().all(Result::is_ok)
    })
    .await;

    each_key(1, "SET @ newest").await;
    shell(&format!("ip rule delete {rule}"));
    lab.until_ready(&[1, 2]).await;
    expect_keys(2, Some("newest")).await;
}

#[tokio::test]
async fn deleted_keys_stay_deleted_after_a_partition_that_outlasts_the_grace_period() {
    let Some(mut lab) = Lab::start(4, &["--grace", "1s"]).await else { return };
    each_key(1, "CONSISTENCY ALL SET @ value").await;

    cut(&[4], &[1, 2, 3, 5]);
    // Add a node, so that the partitioned node 4 also holds keys that it no longer owns.
    lab.spawn(5, "--join", &[1]);
    lab.until_ready(&[1, 2, 3, 5]).await;
    lab.until_down(&[1, 2, 3, 5], &[4]).await;

    each_key(1, "DEL @").await;
    sleep(Duration::from_secs(3)).await;

    heal();
    lab.until_ready(&lab.running()).await;
    let replies = each_key(4, "CONSISTENCY ALL GET @").await;
    assert!(replies.iter().all(|reply| *reply == Value::Nil), "{replies:?}");

    let (token, _) = siblings(&mut client(1).await, "never-written").await;
    let unknown = Value::Array(vec![Value::BulkString(token.into())]);
    eventually("the tombstones are removed", async || {
        // Pause between reads. A read while the replicas are removing a tombstone would copy the
        // tombstone back to those that have already removed it.
        sleep(Duration::from_millis(700)).await;
        each_key(1, "VGET @").await.iter().all(|reply| *reply == unknown)
    })
    .await;
    assert_eq!(lab.metric(&lab.running(), "kv_copies").await, 0);
}
