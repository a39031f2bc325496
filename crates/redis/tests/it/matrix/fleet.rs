//! Scenarios in which a thousand processes share one Redis.
//!
//! Each process is simulated by its own connection, which takes two file descriptors, so these
//! tests need `ulimit -n 4096`.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::sleep;
use voussoir_redis::{Redis, SharedLimiter};

use super::load::{connect_fleet, server_of_long_run};
use crate::server::Server;
use crate::{eventually, options, patient, skip_first_wait, snowflake};

const PROCESSES: u32 = 1_000;

#[ignore = "needs a quiet machine; `.ci/run long` runs it"]
#[tokio::test]
async fn processes_that_start_during_a_redis_stall_lease_one_worker_id_each() {
    let Some(server) = server_of_long_run(&[]) else { return };
    skip_first_wait(&server, snowflake::KEY);
    let fleet = connect_fleet(&server.url(), PROCESSES).await;

    server.signal("-STOP");
    let starts = fleet.iter().map(|redis| snowflake::start(redis, 10, Duration::from_mins(10)));
    let stall = async {
        sleep(Duration::from_millis(1_500)).await;
        server.signal("-CONT");
    };
    let (results, ()) = tokio::join!(join_all(starts), stall);

    let generators: Vec<_> = results.into_iter().map(Result::unwrap).collect();
    let have_leases = async || generators.iter().all(|ids| ids.generator().is_ok());
    eventually("each process has a worker", have_leases).await;
    assert_eq!(snowflake::workers(&generators).await.len(), fleet.len());
    assert_eq!(snowflake::taken_workers(&server), fleet.len());
}

#[ignore = "needs a quiet machine; `.ci/run long` runs it"]
#[tokio::test]
async fn a_leaky_bucket_queue_needs_only_one_redis_call_per_token() {
    let Some(server) = server_of_long_run(&[]) else { return };
    let fleet = connect_fleet(&server.url(), PROCESSES).await;

    let with_queue = calls_to_serve(&server, &fleet, "leaky 100/s queue 2000", async |quota| {
        let turn = quota.check("queued").await;
        turn.into_result().unwrap();
        sleep(turn.delay()).await;
    });
    assert_eq!(with_queue.await, PROCESSES);

    let without_queue = calls_to_serve(&server, &fleet, "100/s", async |quota| {
        quota.until_ready_within("polled", 1, Duration::from_mins(1)).await.unwrap();
    });
    assert!(without_queue.await > 10 * PROCESSES);
}

/// Makes each process call `wait` to get one token, and returns how many calls to Redis that took.
async fn calls_to_serve(
    server: &Server,
    fleet: &[Redis],
    limit: &str,
    wait: impl AsyncFn(SharedLimiter),
) -> u32 {
    server.run("CONFIG RESETSTAT");

    // Use long timeouts, because a thousand simultaneous calls can exceed the default.
    let build = |redis: &Redis| options(limit).build(&patient(redis.clone())).unwrap();
    join_all(fleet.iter().map(|redis| wait(build(redis)))).await;

    let calls = server.calls_of("eval") + server.calls_of("evalsha");
    println!("fleet of {PROCESSES} | {limit} | {calls} calls");
    calls
}

#[cfg(feature = "cache")]
mod removals {
    use tokio::time::{Instant, sleep_until};
    use voussoir_cache::Cache;
    use voussoir_redis::CacheInvalidator;

    use super::*;
    use crate::matrix::load::{fallbacks, send_checks};

    const REMOVALS: u32 = 200;
    const PATIENCE: Duration = Duration::from_secs(30);

    type Node = CacheInvalidator<u32, ()>;

    #[ignore = "needs a quiet machine; `.ci/run long` runs it"]
    #[tokio::test]
    async fn a_burst_of_invalidations_reaches_all_caches_without_clearing_any_cache() {
        let Some(server) = server_of_long_run(&[]) else { return };
        let nodes = start_nodes(&server, Duration::from_millis(100)).await;

        deliver_burst(&nodes).await;
    }

    #[ignore = "needs a quiet machine; `.ci/run long` runs it"]
    #[tokio::test]
    async fn rate_limits_work_after_an_invalidation_burst_at_the_recommended_poll_interval() {
        const RATE: u32 = 100;
        const WATCHED: Duration = Duration::from_secs(5);

        let Some(server) = server_of_long_run(&[]) else { return };
        let nodes = start_nodes(&server, Duration::from_secs(1)).await;
        let bystander = connect_fleet(&server.url(), 1).await;

        deliver_burst(&nodes).await;
        send_checks(&bystander, RATE, WATCHED).await;

        let checks = u64::from(RATE) * WATCHED.as_secs();
        let fallbacks = fallbacks(&bystander);
        println!("fleet of {PROCESSES} | {fallbacks} of {checks} checks fell back");
        assert!(fallbacks < checks / 20);
    }

    /// Starts the nodes, and fills each cache with the keys that `deliver_burst` removes, plus one
    /// key that must stay. The starts are staggered, so that the nodes poll at different times, as
    /// real processes would.
    async fn start_nodes(server: &Server, poll_interval: Duration) -> Vec<Node> {
        let fleet = connect_fleet(&server.url(), PROCESSES).await;
        let began = Instant::now();

        let nodes = fleet.iter().zip(0..).map(|(redis, number)| async move {
            sleep_until(began + poll_interval * number / PROCESSES).await;
            let options = CacheInvalidator::builder("test").poll_interval(poll_interval);
            let node = options.start(redis, &Cache::new(1_000)).unwrap();

            node.flush(PATIENCE).await.unwrap();
            for key in 0..=REMOVALS {
                node.cache().insert(key, ());
            }
            node
        });
        join_all(nodes).await
    }

    /// Removes each key on a different node, and checks that exactly these keys disappear from all
    /// caches.
    async fn deliver_burst(nodes: &[Node]) {
        for (node, key) in nodes.iter().zip(0..REMOVALS) {
            node.remove(&key);
            sleep(Duration::from_millis(1)).await;
        }

        let have_arrived = async || nodes.iter().all(|node| node.cache().len() <= 1);
        eventually("all removals have arrived", have_arrived).await;

        let cleared = nodes.iter().filter(|node| !node.cache().contains_key(&REMOVALS));
        assert_eq!(cleared.count(), 0, "caches were cleared");

        // If a node times out waiting for Redis to confirm a removal, it sends the removal again,
        // and the other nodes receive it twice. Check that, on average, a node receives a removal
        // less than twice.
        let received: u64 = nodes.iter().map(|node| node.stats().received).sum();
        assert!(received < u64::from(2 * REMOVALS * PROCESSES), "{received} deliveries");
    }
}
