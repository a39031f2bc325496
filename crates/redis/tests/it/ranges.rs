//! No two processes get the same number from a shared counter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::server::Server;
use crate::{REPLICATION, Replica, connect, poll_times};

const KEY: &str = "orders";

#[tokio::test(flavor = "multi_thread")]
async fn eight_tasks_get_different_numbers_while_the_server_is_killed() {
    let options = ["--appendonly", "yes", "--appendfsync", "always"];
    let Some(mut server) = Server::start(&options) else { return };
    let is_back = Arc::new(AtomicBool::new(false));
    let mut tasks = JoinSet::new();
    for _ in 0..8 {
        let orders = connect(&server).await.range_allocator(KEY).block(10).max_block(10);
        let (orders, is_back) = (orders.build().unwrap(), Arc::clone(&is_back));
        tasks.spawn(async move {
            let (mut numbers, mut left) = (Vec::new(), 2_000);
            while left > 0 {
                match orders.next().await {
                    Ok(number) => {
                        numbers.push(number);
                        left -= u32::from(is_back.load(Relaxed));
                    }
                    Err(_) => sleep(Duration::from_millis(10)).await,
                }
            }
            numbers
        });
    }
    sleep(Duration::from_millis(200)).await;
    server.kill();
    server.restart();
    is_back.store(true, Relaxed);
    let mut numbers = tasks.join_all().await.concat();
    numbers.sort_unstable();
    assert!(numbers.is_sorted_by(|a, b| a < b), "repeated number");
    // The last blocks before the kill could have been lost.
    assert_eq!(numbers.windows(2).filter(|pair| pair[1] - pair[0] > 9_000).count(), 1);
}

#[tokio::test]
async fn replica_without_the_last_blocks_repeats_no_number() {
    let Some(server) = Server::start(REPLICATION) else { return };
    let _ = Replica::of(&server);
    let redis = connect(&server).await;
    let allocator = || redis.range_allocator(KEY).block(10).build().unwrap();
    let orders = allocator();
    assert_eq!(orders.next().await.unwrap(), 1);
    let replica = Replica::of(&server);
    let mut last = 0;
    for _ in 0..100 {
        last = allocator().next().await.unwrap();
    }
    assert_eq!(last, 1001);
    replica.take_over(&server);
    assert!(allocator().next().await.unwrap() > last);
    // Allocators from before the failover accept the new blocks.
    for _ in 0..30 {
        let number = orders.next().await.unwrap();
        assert!(number <= 10 || number > last);
    }
}

#[tokio::test]
async fn dropped_future_loses_at_most_one_block() {
    let Some(server) = Server::start(&[]) else { return };
    let redis = connect(&server).await;
    let orders = redis.range_allocator(KEY).block(10).max_block(10).build().unwrap();
    let mut last = 0;
    for times in (1..4).cycle().take(300) {
        if let Some(number) = poll_times(times, orders.next()).await {
            last = number.unwrap();
        }
        let next = orders.next().await.unwrap();
        assert!((last + 1..=last + 11).contains(&next), "{next} after {last}");
        last = next;
    }
}
