//! Tests in which PostgreSQL fails over to a standby that is missing a block, so the next block
//! gets the same version again.

use std::time::Duration;

use testing::{Data, Postgres, Program, until};

use crate::{command, start, suggest, users_search};

const PHRASE: &str = "quokka secret";

async fn suggests(node: &Program, phrase: &str) -> bool {
    suggest(node, phrase).await.iter().any(|suggestion| suggestion == phrase)
}

/// Starts a node that suggests [`PHRASE`], and has seen a block of another phrase that never
/// reaches the standby.
async fn outrun_standby(server: &Postgres, data: &Data) -> Program {
    let node = start(data, &[]);
    users_search(&node, 0..5, PHRASE).await;
    server.cut_off_standby();

    assert_eq!(command(&node, "/block", "walrus").await, 200);
    node
}

/// Blocks the phrase on another node. Then wakes the frozen node, and waits until it polls again.
///
/// A node that polls between the failover and the block notices that the version has gone back.
/// Freezing the node makes sure that it misses that moment, as can also happen while it pauses
/// after an error.
async fn block_and_wake(data: &Data, frozen: &Program) {
    let other = start(data, &[]);
    // Retry, because the frozen node may hold a lock until the database ends its transaction.
    until("the block is stored", async || command(&other, "/block", PHRASE).await == 200).await;
    frozen.signal("-CONT");

    users_search(&other, 0..5, "zebra news").await;
    until("the node polls again", async || suggests(frozen, "zebra news").await).await;
}

#[tokio::test]
async fn a_restarted_node_applies_the_next_block() {
    let Some(server) = Postgres::start() else { return };
    let data = server.data();
    let mut node = outrun_standby(&server, &data).await;

    node.kill();
    server.fail_over();
    node.restart();
    assert!(suggests(&node, PHRASE).await);

    node.signal("-STOP");
    block_and_wake(&data, &node).await;
    until("the phrase is hidden", async || !suggests(&node, PHRASE).await).await;
}

#[tokio::test]
async fn a_node_that_was_not_restarted_can_miss_the_next_block() {
    let Some(server) = Postgres::start() else { return };
    let data = server.data();
    let node = outrun_standby(&server, &data).await;

    node.signal("-STOP");
    server.fail_over();
    block_and_wake(&data, &node).await;

    // There is nothing to wait for when a poll finds no new block, so sleep longer than the node's
    // pause of 2 s after an error.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(suggests(&node, PHRASE).await);
}
